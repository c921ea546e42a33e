// A page is hidden after a change has arrived, and before the browser draws it. Argument: the client. Writes what its listener
// has heard before and after that, and after one more change.
import { sockets, until } from "./fake_socket.mjs";

const page = new EventTarget();
globalThis.addEventListener = page.addEventListener.bind(page);
globalThis.document = { hidden: false };
globalThis.requestAnimationFrame = () => {}; // as in a page that is hidden
const { connect } = await import(process.argv[2]);
const clicks = connect({ url: "http://node.example" }).document("clicks/a");
const heard = [];
clicks.subscribe((view) => view && heard.push(view.count));
await until(() => sockets[0]?.operations.watch);
const { id: watch } = sockets[0].operations.watch;
const deltaOf = (index) => ({ watch, position: { epoch: 1, index }, view: { count: index } });
const show = (index) => sockets[0].say({ events: [{ delta: deltaOf(index) }] });
sockets[0].say({ opened: {} });
show(1);
const before = heard.length;
document.hidden = true;
page.dispatchEvent(new Event("visibilitychange"));
const after = [...heard];
show(2);
for (let turn = 0; turn < 99 && heard.length < 2; turn++) await new Promise((then) => setTimeout(then));
console.log(JSON.stringify({ before, after, heard }));
process.exit();
