// A page follows a window whose rows have whole numbers as names. Argument: the client. Writes the rows as the page has them: read
// once, followed, and after each patch; then what a field shows that only looks like a window.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const queue = connect({ url: "http://node.example" }).document("queue/a");
const view = () => ({ tickets: { rows: { 30: "a", 7: "b", 12: "c" }, total: 3, order: ["30", "7", "12"] }, name: null });
const seen = [];
const look = ({ tickets }) => seen.push(Object.entries(tickets.rows).flat().join(" "));
queue.subscribe(() => {});
await until(() => sockets[0]?.operations.watch);
sockets[0].say({ opened: {} });
const read = queue.read();
await until(() => sockets[0].operations.read);
sockets[0].say({ events: [{ reply: { id: sockets[0].operations.read.id, position: { epoch: 1, index: 1 }, payload: view() } }] });
look(await read);
const { id: watch } = sockets[0].operations.watch;
let index = 1;
const tell = (change) => {
  const base = { epoch: 1, index };
  sockets[0].say({ events: [{ delta: { watch, base, position: { epoch: 1, index: ++index }, ...change } }] });
  look(queue.view);
};
tell({ view: view() });
const first = queue.view;
tell({ patch: [{ op: "replace", path: "/name", value: "main" }] });
const isShared = queue.view.tickets === first.tickets;
const order = "/tickets/order";
tell({
  patch: [
    { op: "remove", path: "/tickets/rows/30" },
    { op: "add", path: "/tickets/rows/3", value: "d" },
    { op: "remove", path: `${order}/0` },
    { op: "add", path: `${order}/-`, value: "3" },
  ],
});
tell({ patch: [{ op: "remove", path: "/tickets/rows/7" }, { op: "remove", path: "/tickets/rows/12" }, { op: "remove", path: order }] });
look(first);
tell({ view: { tickets: { rows: { c: 3 }, total: 3 } } });
const add = (name, value, order) => ({ op: "add", path: `/tickets/rows/${name}`, value, order });
tell({ patch: [add("a", 1), add("b", 2, ["a", "b", "c"])] });
const like = { rows: { b: 1, 2: 2 }, order: [2, "gone", "b", "b"] };
tell({ view: { ...view(), like, list: { rows: ["x", "y"], order: ["1"] }, text: { rows: "xy", order: ["1", "0"] }, plain: { order: 1 } } });
const { list, text } = queue.view;
console.log(JSON.stringify({ seen, isShared, like: structuredClone(queue.view.like).rows, list: list.rows.map((each) => each), text: text.rows }));
process.exit();
