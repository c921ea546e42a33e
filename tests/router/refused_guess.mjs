// A page shows in advance what a message will do, but the message is withdrawn before it is sent, or cannot be written as JSON.
// Argument: the client. Writes how each message ended, and what the page shows then.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const clicks = connect({ url: "http://node.example" }).document("clicks/a");
clicks.subscribe(() => {});
await until(() => sockets[0]?.operations.watch);
sockets[0].say({ opened: {} });
const { id: watch } = sockets[0].operations.watch;
sockets[0].say({ events: [{ delta: { watch, position: { epoch: 1, index: 1 }, view: { count: 1 } } }] });
const optimistic = ({ count }) => ({ count: count + 1 });
const ends = [];
for (const [by, signal] of [[1, AbortSignal.abort()], [NaN]])
  await clicks.send("click", { by }, { signal, optimistic }).catch(({ name }) => ends.push(name));
console.log(JSON.stringify({ ends, view: clicks.view }));
process.exit();
