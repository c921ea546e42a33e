// A page changes the arguments of its views: twice at once, twice at once to what the document refuses, and while the document is
// deleted. Argument: the client. Writes how each change ended, and with which arguments the page read after the refusals.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const notes = connect({ url: "http://node.example" }).document("notes/a");
const ended = (shown) => shown.then(() => "shown", ({ reason }) => reason);
const position = { epoch: 1, index: 1 };
notes.subscribe(() => {});
await until(() => sockets[0]?.operations.watch);
const { operations } = sockets[0];
const watch = operations.watch.id;
sockets[0].say({ opened: {} });
sockets[0].say({ events: [{ delta: { watch, position, view: {} } }] });

const replaced = ended(notes.show({ found: { word: "t" } }));
const taken = ended(notes.show({ found: { word: "tea" } }));
sockets[0].say({ events: [{ delta: { watch, position, view: { found: ["tea"] }, arguments: 2 } }] });
const error = { reason: "INVALID_ARGUMENTS" };
const lost = ended(notes.show({ lost: {} }));
const first = operations.arguments.id;
const refused = ended(notes.show({ lost: { again: true } }));
for (const id of [first, operations.arguments.id]) sockets[0].say({ events: [{ reply: { id, error } }] });
notes.read();
await until(() => operations.read);
const late = ended(notes.show({ found: { word: "milk" } }));
sockets[0].say({ events: [{ delta: { watch, error: { reason: "DOCUMENT_DELETED" } } }] });
const ends = await Promise.all([replaced, taken, lost, refused, late]);
console.log(JSON.stringify({ ends, read: operations.read.arguments }));
process.exit();
