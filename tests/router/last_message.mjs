// A page closes its client right after a message. Argument: the client. Writes how the message ended, and what the gateway got.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const client = connect({ url: "http://node.example" });
await until(() => sockets[0]);
sockets[0].say({ opened: {} });
const ended = client.document("notes/a").send("say", { text: "bye" }).catch(({ reason }) => reason);
client.close();
console.log(JSON.stringify({ ended: await ended, sent: sockets[0].operations.send?.payload, status: client.status }));
process.exit();
