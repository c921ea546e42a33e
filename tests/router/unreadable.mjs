// A page gives the client what no gateway could read: names that are no text, and arguments and a presence that are too large.
// Argument: the client. Writes how each of them ended, and what the gateway has got after all.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const client = connect({ url: "http://node.example" });
const notes = client.document("notes/a", { arguments: { found: { word: "tea" } } });
notes.subscribe(() => {});
await until(() => sockets[0]?.operations.watch);
sockets[0].say({ opened: {} });
const large = { word: "語".repeat(400_000) };
const calls = [
  () => notes.send(5),
  () => notes.answer({ id: "a" }, true),
  () => notes.add(undefined),
  () => notes.text("body", { channel: 5 }),
  () => notes.show({ found: large }),
];
const ends = [];
const ended = ({ name }) => ends.push(name);
process.on("uncaughtException", ended);
for (const call of calls) await (async () => call())().then(() => ends.push("taken"), ended);
const other = client.document("notes/b", { arguments: { found: large } });
other.subscribe(() => {});
ended(other.error ?? { name: "taken" });
notes.present(large);
await until(() => ends.length === 7 && sockets[0].operations.present);
const hidden = !("value" in sockets[0].operations.present);
notes.present({ at: 1 });
await until(() => sockets[0].operations.present.value);
const { document, watch, present, ...others } = sockets[0].operations;
console.log(JSON.stringify({ ends, arguments: watch.arguments, hidden, presence: present.value, others }));
process.exit();
