// A page deletes the document that it follows, and the watch ends before the answer comes. Argument: the client.
// Writes why the document is not followed then.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const board = connect({ url: "http://node.example" }).document("kanban/a");
board.subscribe(() => {});
const deleted = board.delete();
await until(() => sockets[0]?.operations.watch && sockets[0].operations.delete);
const [socket] = sockets;
const { watch, delete: write } = socket.operations;
socket.say({ opened: {} });
socket.say({ events: [{ delta: { watch: watch.id, error: { reason: "DOCUMENT_DELETED", applied: "no" } } }] });
socket.say({ events: [{ reply: { id: write.id, position: { epoch: 1, index: 2 } } }] });
await deleted;
console.log(JSON.stringify({ reason: board.error?.reason }));
process.exit();
