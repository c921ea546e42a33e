// Follows a page's status through messages, collaborative text and a draft. Argument: the client. Writes what the page shows after
// each event: the status that its listener last read, whether closing it would ask, and any field's text.
import { Draft } from "../../cluster/router/static/draft.js";
import { sockets } from "./fake_socket.mjs";
import { clock, runUntil } from "./simulated_time.mjs";

const page = new EventTarget();
const storage = new Map();
globalThis.addEventListener = page.addEventListener.bind(page);
globalThis.localStorage = { getItem: (key) => storage.get(key) ?? null, setItem: storage.set.bind(storage), removeItem: storage.delete.bind(storage) };

const { connect } = await import(process.argv[2]);
const client = connect({ url: "http://node.example" });
const note = client.document("notes/a");
const [REFUSAL, shown] = [{ reason: "HANDLER_REFUSED", message: "no", applied: "no" }, {}];
let label = client.statusText;
let view = { title: "Tea", body: "" };
let index = 0;
client.subscribe(() => (label = client.statusText));
note.subscribe(() => {});

async function after(what, event, field = () => []) {
  event();
  const until = clock.time + 50;
  setTimeout(() => {}, 50);
  await runUntil(() => clock.time >= until);
  const asks = !page.dispatchEvent(new Event("beforeunload", { cancelable: true }));
  shown[what] = [label, asks, ...field()];
  if (asks === client.saved) throw new Error(`the warning does not follow \`saved\` after ${what}`);
}
const say = (event) => sockets[0].say({ events: [event] });
const sent = () => sockets[0].operations.send;
const refuse = () => say({ reply: { id: sent().id, error: REFUSAL } });
function change(fields) {
  view = { ...view, ...fields };
  say({ delta: { watch: sockets[0].operations.watch.id, position: { epoch: 1, index: ++index }, view } });
}
function accept(fields = sent().payload) {
  say({ reply: { id: sent().id, position: { epoch: 1, index: index + 1 } } });
  change(fields);
}

await after("a message before the connection", () => note.send("ring"));
await after("the connection", () => sockets[0].say({ opened: {} }));
await after("its response", () => accept());
await after("input in a form", () => client.markUnsaved(page, true));
await after("a lost network", () => page.dispatchEvent(new Event("offline")));
await after("a message that is too large", () => note.send("ring", { text: "x".repeat(1_200_000) }).catch((error) => client.markUnsaved(page, error)));
await after("an emptied form", () => client.markUnsaved(page, false));
await after("a word from the node", () => sockets[0].say({}));

const text = note.text("body");
await after("typing", () => text.splice(0, 0, "a"));
await after("a refused edit", refuse, () => [text.text]);
await after("closing its editor", () => text.close());
const second = note.text("body");
await after("typing and closing", () => (second.splice(0, 0, "b"), second.close()));
await after("a refusal after closing", refuse);
await after("closing again", () => second.close());

const newDraft = () => new Draft(note, { field: "title", channel: "rename", storageKey: "title" }, () => {});
let draft = newDraft();
const close = draft.open();
const title = () => [draft.value, storage.get("title") ?? null];
await after("a draft", () => (draft.focus(true), draft.type("Tea ")), title);
await after("a rename that came first", () => change({ title: "Milk" }), title);
await after("the draft's response", () => accept(), title);
await after("a rename that came later", () => change({ title: "Cake" }), title);
await after("leaving the field", () => draft.focus(false), title);
await after("discarding the draft", () => draft.discard(), title);
await after("another draft", () => draft.type("Jam"), title);
await after("its refusal", refuse, title);
await after("the next page", () => (close(), (draft = newDraft()).open()), title);
await after("its acceptance", () => accept(), title);
await after("a rename without a draft", () => change({ title: "Bread" }), title);
console.log(JSON.stringify(shown));
process.exit();
