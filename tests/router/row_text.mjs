// A page edits the text of a row, which changes in several ways. Arguments: the client, the first view, and the patches. Writes the text
// after each.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const text = connect({ url: "http://node.example" }).document("notes/a").text(["cards", "a/b", "body"]);
await until(() => sockets[0]?.operations.watch);
const watch = sockets[0].operations.watch.id;
const at = (index) => ({ epoch: 1, index });
sockets[0].say({ opened: {} });
sockets[0].say({ events: [{ delta: { watch, position: at(1), view: JSON.parse(process.argv[3]) } }] });
const texts = [];
for (const [step, patch] of JSON.parse(process.argv[4]).entries()) {
  sockets[0].say({ events: [{ delta: { watch, base: at(step + 1), position: at(step + 2), patch } }] });
  texts.push(text.text);
}
console.log(JSON.stringify(texts));
process.exit();
