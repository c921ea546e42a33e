// The clock of a page is set forward by a minute. Then a document has forgotten the page's session, and the page begins another.
// Argument: the client. Writes by how many minutes the name of each session is ahead of the gateway.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const time = Date.now();
Date.now = () => time - 60_000;
const note = connect({ url: "http://node.example" }).document("notes/a");
const made = [];
const send = WebSocket.prototype.send;
WebSocket.prototype.send = function (text) {
  const { open } = JSON.parse(text);
  if (open) made.push(parseInt(open.session.slice(0, 12), 16));
  send.call(this, text);
};
const sent = note.send("say");
await until(() => sockets[0]?.operations.send);
sockets[0].say({ opened: { time_ms: time } });
Date.now = () => time;
const { id } = sockets[0].operations.send;
sockets[0].say({ events: [{ reply: { id, error: { reason: "OUTCOME_UNKNOWN", details: { expected: "0" } } } }] });
await until(() => sockets[0].operations.send.id > id);
sockets[0].say({ events: [{ reply: { id: sockets[0].operations.send.id, position: { epoch: 1, index: 2 } } }] });
await sent;
console.log(JSON.stringify(made.map((each) => Math.round((each - time) / 60_000))));
process.exit();
