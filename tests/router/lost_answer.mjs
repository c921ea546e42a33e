// A page sends a message, and loses its connection before the answer. The view has the message before the answer comes again.
// Argument: the client. Writes what the page shows after each step.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const notes = connect({ url: "http://node.example" }).document("notes/a");
const shown = [];
const show = () => shown.push(notes.view.said);
notes.subscribe(() => {});
await until(() => sockets[0]?.operations.watch);
sockets[0].say({ opened: {} });
sockets[0].say({ events: [{ delta: { watch: sockets[0].operations.watch.id, position: { epoch: 1, index: 1 }, view: { said: [] } } }] });
show();
const sent = notes.send("say", { text: "tea" }, { optimistic: ({ said }) => ({ said: [...said, "tea"] }) });
show();
await until(() => sockets[0].operations.send);
sockets[0].onclose();
await until(() => sockets[1]?.operations.send);
sockets[1].say({ opened: {} });
const patch = [{ op: "add", path: "/said/-", value: "tea" }];
const [base, position] = [{ epoch: 1, index: 1 }, { epoch: 1, index: 2 }];
sockets[1].say({ events: [{ delta: { watch: sockets[1].operations.watch.id, base, position, patch } }] });
show();
sockets[1].say({ events: [{ reply: { id: sockets[1].operations.send.id, position } }] });
await sent;
show();
console.log(JSON.stringify({ shown, index: notes.position.index }));
process.exit();
