// A page sends a text that ends within an emoji, beside one that only looks like it. Argument: the client. Writes the text of the frame.
import { until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const notes = connect({ url: "http://node.example" }).document("notes/a");
const send = WebSocket.prototype.send;
WebSocket.prototype.send = function (text) {
  send.call(this, text);
  if (!this.operations.send) return;
  console.log(JSON.stringify(text));
  process.exit();
};
notes.send("say", { half: "tea 😀".slice(0, 5), typed: '\\ud83d \\\\ud83d "\\n\n\u0007', whole: "😀" });
await until(() => false);
