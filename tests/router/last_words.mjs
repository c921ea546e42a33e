// A page stops to edit a text while an input method composes, and while an edit is under way. Argument: the client. Writes the
// edits that the document gets, and which text it has when all is settled.
import { sockets, until } from "./fake_socket.mjs";

const { bindText, connect } = await import(process.argv[2]);
const text = connect({ url: "http://node.example" }).document("notes/a").text("body");
const element = Object.assign(new EventTarget(), { value: "" });
const unbind = bindText(element, text);
await until(() => sockets[0]?.operations.watch);
const [{ operations }] = sockets;
const watch = operations.watch.id;
sockets[0].say({ opened: {} });
sockets[0].say({ events: [{ delta: { watch, position: { epoch: 1, index: 1 }, view: { body: "" } } }] });

let body = "";
let settled;
const edits = [];
element.dispatchEvent(new Event("compositionstart"));
element.value = "té";
text.settled().then(() => { settled = body; });
await new Promise(setImmediate);
unbind();
text.splice(2, 0, " and tea");
text.close();
for (const index of [2, 3]) {
  await until(() => operations.send?.payload.base === index - 1 || settled !== undefined);
  if (settled !== undefined) break;
  const { id, payload } = operations.send;
  for (const { at, insert } of payload.patches) body = body.slice(0, at) + insert + body.slice(at);
  edits.push(payload.patches);
  const position = { epoch: 1, index };
  const patch = [{ op: "replace", path: "/body", value: body }];
  const base = { epoch: 1, index: index - 1 };
  sockets[0].say({ events: [{ reply: { id, position } }, { delta: { watch, base, position, patch } }] });
}
await until(() => settled !== undefined);
console.log(JSON.stringify({ edits, settled }));
process.exit();
