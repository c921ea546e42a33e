// A live query becomes complete while its rows stay the same. Argument: the client. Writes the values of `complete` that a subscriber saw.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const query = connect({ url: "http://node.example" }).query("notes", "Notes/mine"), seen = [];
query.subscribe(() => seen.push(query.complete));
await until(() => sockets[0]?.operations.watch);
const [socket] = sockets, at = (index) => ({ epoch: 1, index });
socket.say({ opened: {} });
for (const delta of [
  { position: at(1), view: { complete: false, left_out: 0, rows: [], next: "" } },
  { base: at(1), position: at(2), patch: [{ op: "replace", path: "/complete", value: true }] },
]) {
  const calls = seen.length;
  socket.say({ events: [{ delta: { watch: socket.operations.watch.id, ...delta } }] });
  await until(() => seen.length > calls);
}
console.log(JSON.stringify(seen));
process.exit();
