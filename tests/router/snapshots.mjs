// Reads the members of a client and a document after each event, as `useSyncExternalStore` may. Argument: the client. Writes those
// that changed, those that did so without a notification, and the document's error and number of watches at some points.
import { sockets } from "./fake_socket.mjs";
import { clock, runUntil } from "./simulated_time.mjs";

console.warn = () => {};
const { connect } = await import(process.argv[2]);
const client = connect({ url: "http://node.example" });
const room = client.document("room/a");
const stores = [
  [client, ["status", "error", "outdated", "principal", "profile", "unsent", "outbox"]],
  [room, ["view", "error", "position", "connection"]],
].map(([store, names]) => {
  const notified = {};
  const read = () => names.forEach((name) => (notified[name] = store[name]));
  read();
  store.subscribe(read);
  return { store, names, notified, first: { ...notified } };
});
const [changed, silent, watches, errors] = [new Set(), [], new Set(), {}];

async function after(what, event) {
  event();
  const until = clock.time + 50;
  setTimeout(() => {}, 50);
  await runUntil(() => clock.time >= until);
  watches.add(sockets[0].operations.watch.id);
  for (const { store, names, notified, first } of stores) {
    for (const name of names) {
      if (store[name] !== first[name]) changed.add(name);
      if (store[name] !== notified[name]) silent.push(`${name} after ${what}`);
    }
  }
}
const watch = () => sockets[0].operations.watch.id;
const say = (event) => sockets[0].say({ events: [event] });
const note = (what) => (errors[what] = [room.error?.reason ?? null, watches.size]);

await after("opening", () => {});
await after("opened", () => sockets[0].say({ opened: {} }));
await after("a new token", () => sockets[0].say({ opened: { principal: "ann@acme" } }));
await after("a refusal", () => say({ reply: { id: watch(), error: { reason: "UNKNOWN_DOCUMENT", applied: "no" } } }));
await after("a second listener", () => room.subscribe(() => {}));
note("second listener");
await after("a view", () => say({ delta: { watch: watch(), position: { epoch: 1, index: 1 }, view: { count: 1 } } }));
note("view");
await after("its reply", () => say({ reply: { id: watch(), payload: "ann@acme#1" } }));
await after("a deletion", () => say({ reply: { id: watch(), error: { reason: "DOCUMENT_DELETED", applied: "no" } } }));
await after("a creation", () => room.create());
note("creating");
await after("its success", () => say({ reply: { id: sockets[0].operations.create.id, position: { epoch: 2, index: 1 } } }));
note("created");
await after("a message", () => room.send("add").catch(() => {}));
await after("closing", () => client.close());
console.log(JSON.stringify({ changed: [...changed].sort(), silent, errors }));
