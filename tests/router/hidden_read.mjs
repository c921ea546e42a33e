// A hidden page loses its connection while it waits for an answer, as during an upload. Argument: the client. Writes what it gets.
import { sockets, until } from "./fake_socket.mjs";

globalThis.document = { hidden: true };
const { connect } = await import(process.argv[2]);
const read = connect({ url: "http://node.example" }).document("album/a").read();
await until(() => sockets[0]?.operations.read);
sockets[0].onclose();
await until(() => sockets[1]?.operations.read);
sockets[1].say({ events: [{ reply: { id: sockets[1].operations.read.id, payload: { count: 1 } } }] });
console.log(JSON.stringify(await read));
process.exit();
