// A page sends a message that is too large in bytes, though not in letters, and then many that do not fit into one frame.
// Argument: the client. Writes how the first one ended, and the size of each frame of the others.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const notes = connect({ url: "http://node.example" }).document("notes/a");
const large = notes.send("save", { text: "語".repeat(400_000) }).catch(({ reason, applied }) => `${reason} ${applied}`);
for (let place = 0; place < 900; place++) notes.send("save", { text: "語".repeat(400) });
const sizes = [];
const send = WebSocket.prototype.send;
WebSocket.prototype.send = function (text) {
  if (JSON.parse(text).operations) sizes.push(new TextEncoder().encode(text).length);
  send.call(this, text);
};
await until(() => sockets[0]?.operations.send);
console.log(JSON.stringify({ large: await Promise.race([large, "sent"]), sizes }));
process.exit();
