// A proxy closes the socket after one write, and the next connection is refused. Argument: the client. Prints `applied` for that
// write and for a later one, which only the refused connection carried.
import { sockets, until } from "./fake_socket.mjs";

console.warn = () => {};
const { connect } = await import(process.argv[2]);
const till = connect({ url: "http://node.example" }).document("till/a");
const pay = () => till.send("pay").catch(({ applied }) => applied);
const lost = pay();
await until(() => sockets[0]?.operations.send);
sockets[0].onclose();
const later = pay();
await until(() => sockets[1]?.operations.send);
sockets[1].say({ error: { reason: "PERMISSION_DENIED", applied: "no" } });
console.log(JSON.stringify([await lost, await later]));
process.exit();
