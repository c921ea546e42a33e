// A page adds to a tally, and loses its connection before the answer. It is told so, and nothing is sent again.
// What no tally takes is refused before it is sent. Argument: the client. Writes how all attempts ended.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const song = connect({ url: "http://node.example" }).document("song/a");
const lost = song.add("plays").catch(({ reason, applied }) => `${reason} ${applied}`);
await until(() => sockets[0]?.operations.add);
sockets[0].say({ opened: {} });
sockets[0].onclose();
const ended = await lost;
const wrong = await Promise.all([0, -1, 1.5, 2 ** 31, "1"].map((amount) => song.add("plays", amount).catch(({ name }) => name)));
const added = song.add("plays", 3);
await until(() => sockets[1]?.operations.add);
const { id, ...second } = sockets[1].operations.add;
sockets[1].say({ opened: {} });
sockets[1].say({ events: [{ reply: { id, position: { epoch: 1, index: 2 }, payload: 4 } }] });
console.log(JSON.stringify({ ended, wrong, second, value: await added }));
process.exit();
