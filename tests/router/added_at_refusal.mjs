// A page adds to a tally when it opens, and the gateway refuses its first token. Argument: the client. Writes how the addition ends.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
let ended;
const song = connect({ url: "http://node.example", token: () => "token" }).document("song/a");
const added = song.add("plays").catch(({ reason }) => (ended = reason));
await until(() => sockets[0]?.operations.add);
sockets[0].say({ error: { reason: "UNAUTHENTICATED" } });
await until(() => ended || sockets[1]?.operations.add);
sockets[1]?.say({ opened: {} });
sockets[1]?.say({ events: [{ reply: { id: sockets[1].operations.add.id, position: { epoch: 1, index: 2 }, payload: 1 } }] });
console.log(JSON.stringify(await added));
process.exit();
