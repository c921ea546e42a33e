// Tests MootProvider against a real node: `node scenarios.mjs URL SPACE MOOT...`. The space runs team_note.py or team_note.ts,
// and the remaining arguments run the `moot` command for that node.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { connect } from "moot-client";
import { MootProvider } from "moot-client/yjs";
import WebSocket from "ws";
import * as Y from "yjs";

const [url, space, program, ...options] = process.argv.slice(2);
const PATIENCE_MS = 60_000;
console.warn = () => {}; // several scenarios provoke warnings
const logged = [];
console.error = (line) => logged.push(String(line));

/** Disconnects the client of a handle until it is mended. */
const network = {
  cut({ client }) {
    client.Socket.isCut = true;
    client.link.socket.terminate();
  },
  mend: ({ client }) => (client.Socket.isCut = false),
};
const newSocketClass = () => class extends WebSocket {
  constructor(...given) {
    if (new.target.isCut) throw new Error("the network is down");
    super(...given);
  }
};

async function until(condition) {
  for (const deadline = Date.now() + PATIENCE_MS; !condition(); await sleep(5)) assert.ok(Date.now() < deadline, `never ${condition}`);
}

const base64 = (bytes) => Buffer.from(bytes).toString("base64");
const textOf = (provider) => provider.doc.getText().toString();
const type = (provider, text) => provider.doc.getText().insert(provider.doc.getText().length, text);
const peersOf = (provider) => [...provider.awareness.getStates()].filter(([id]) => id !== provider.awareness.clientID);
const allShow = (text, ...providers) => until(() => providers.every((each) => each.saved && textOf(each) === text));

/** One document with the editors ann and bob and the reader rita. */
class Room {
  name = `${space}/${randomUUID()}`;

  constructor(cleanups) {
    this.cleanups = cleanups;
  }

  async create() {
    const remote = this.remote("ann");
    await remote.create();
    await Promise.all(Object.entries({ ann: "editor", bob: "editor", rita: "reader" }).map(([user, role]) => remote.send("share", { user: `${user}@acme`, role })));
    return this;
  }

  remote(user) {
    const client = connect({ url, principal: `${user}@acme`, WebSocket: newSocketClass() });
    this.cleanups.push(() => client.close());
    return client.document(this.name);
  }

  provider(remote, doc = new Y.Doc()) {
    this.cleanups.unshift(() => doc.destroy());
    return new MootProvider(remote, doc);
  }

  async join(user, doc) {
    const provider = this.provider(this.remote(user), doc);
    await until(() => provider.synced);
    return provider;
  }

  repair(...change) {
    return promisify(execFile)(program, [...options, "doc", "repair", this.name, "--reason", "a test", ...change]);
  }

  async fill() {
    const remote = this.remote("bob");
    for (let count = 0; count < 4; count++) await remote.send("push", { data: "!".repeat(128 * 1024) });
  }

  /** Does what the compactor does, with the content that a new reader sees. */
  async compact() {
    const remote = this.remote("merger"), { last } = await remote.read(), { doc } = await this.join("merger");
    await remote.send("compact", { through: last, snapshot: await remote.upload(new Blob([Y.encodeStateAsUpdate(doc)])) });
  }
}

function scenario(name, run) {
  test(name, async (context) => {
    const cleanups = [];
    context.after(() => cleanups.forEach((cleanup) => cleanup()));
    await run(await new Room(cleanups).create());
  });
}

scenario("an edit is saved once the cluster has it, and reaches other viewers", async (room) => {
  const ann = await room.join("ann"), bob = await room.join("bob"), events = [];
  ann.on("saved", (saved) => events.push(saved));
  for (const letter of "hello") type(ann, letter);
  assert.equal(ann.saved, false);
  await until(() => ann.saved);
  assert.deepEqual(events, [false, true]);
  assert.equal((await room.remote("rita").read()).last, 2, "edits made while one is in flight share a message");
  await allShow("hello", ann, bob);
});

scenario("a reader follows, and its edits wait for permission", async (room) => {
  const ann = await room.join("ann"), rita = await room.join("rita");
  assert.deepEqual([ann.readOnly, rita.readOnly], [false, true]);
  type(ann, "a");
  await allShow("a", ann, rita);
  type(rita, "r");
  await until(() => rita.error?.name === "ReadOnly");
  await room.remote("ann").send("share", { user: "rita@acme", role: "editor" });
  await allShow("ar", ann, rita);
  assert.deepEqual([rita.readOnly, rita.error], [false, undefined]);
});

scenario("a stranger receives the content when it is shared", async (room) => {
  const ann = await room.join("ann"), sam = room.provider(room.remote("sam"));
  type(ann, "secret");
  await until(() => ann.saved && sam.readOnly);
  assert.deepEqual([sam.synced, textOf(sam)], [false, ""]);
  await room.remote("ann").send("share", { user: "sam@acme", role: "reader" });
  await allShow("secret", sam);
});

scenario("edits made while disconnected are merged", async (room) => {
  const remotes = [room.remote("ann"), room.remote("bob")], [ann, bob] = remotes.map((remote) => room.provider(remote));
  type(ann, "-");
  await allShow("-", ann, bob);
  remotes.forEach(network.cut);
  for (let count = 0; count < 600; count++) type(ann, "a");
  bob.doc.getText().insert(0, "b");
  remotes.forEach(network.mend);
  await allShow(`b-${"a".repeat(600)}`, ann, bob);
});

scenario("a local copy sends only what the cluster lacks, including deletions", async (room) => {
  const ann = await room.join("ann");
  type(ann, "abc");
  await until(() => ann.saved);
  const unchanged = new Y.Doc(), changed = new Y.Doc();
  for (const copy of [unchanged, changed]) Y.applyUpdate(copy, Y.encodeStateAsUpdate(ann.doc));
  changed.getText().delete(1, 1);
  await allShow("ac", await room.join("bob", unchanged), await room.join("bob", changed), ann);
  assert.equal((await room.remote("rita").read()).last, 2);
});

scenario("invalid updates are skipped entirely", async (room) => {
  const ann = await room.join("ann"), remote = room.remote("bob"), other = new Y.Doc();
  other.getText().insert(0, "truncated");
  for (const data of ["", "not base64!", base64([255, 255, 255]), base64(Y.encodeStateAsUpdate(other).slice(0, -1))]) await remote.send("push", { data });
  await remote.send("push_file", { file: await remote.upload(new Blob(["not Yjs"])) });
  const bob = await room.join("bob");
  type(bob, "valid");
  await allShow("valid", ann, bob);
  await room.compact();
  await allShow("valid", await room.join("rita"));
});

scenario("an update larger than a message is sent as a file, and survives compaction", async (room) => {
  const ann = await room.join("ann"), bob = await room.join("bob"), large = "x".repeat(1_100_000);
  type(ann, large);
  type(ann, "!");
  await allShow(`${large}!`, ann, bob);
  assert.equal((await room.remote("rita").read()).last, 2);
  await room.compact();
  type(bob, "?");
  await allShow(`${large}!?`, ann, bob, await room.join("rita"));
});

scenario("edits that a full log refuses are sent after a compaction", async (room) => {
  const ann = await room.join("ann");
  await room.fill();
  type(ann, "kept");
  await until(() => ann.error);
  assert.deepEqual([ann.error.name, ann.saved], ["LogFull", false]);
  type(ann, " too");
  await room.compact();
  await allShow("kept too", ann, await room.join("rita"));
  assert.equal(ann.error, undefined);
});

scenario("deleting a paste that is too large lets later edits through", async (room) => {
  const ann = await room.join("ann"), text = ann.doc.getText(), size = 26 << 20;
  type(ann, "old ");
  await until(() => ann.saved);
  new Y.UndoManager(text); // keeps the deleted paste in the document
  type(ann, "x".repeat(size));
  await until(() => ann.error);
  text.delete(3, size + 1);
  type(ann, "er");
  await allShow("older", ann, await room.join("rita"));
  assert.equal(ann.error, undefined);
});

scenario("a disconnected provider delivers earlier edits, and holds later ones until it connects", async (room) => {
  const ann = await room.join("ann"), bob = await room.join("bob"), events = [];
  ann.on("sync", (synced) => events.push(synced));
  ann.on("status", ({ status }) => events.push(status));
  ann.connect();
  await until(() => peersOf(bob).length === 1);
  for (const letter of "sent") type(ann, letter);
  ann.disconnect();
  await allShow("sent", ann, bob);
  await until(() => peersOf(bob).length === 0);
  type(ann, " held");
  bob.doc.getText().insert(0, "> ");
  await allShow("> sent", bob);
  assert.deepEqual([textOf(ann), ann.saved], ["sent held", false]);
  ann.connect();
  await allShow("> sent held", ann, bob);
  assert.deepEqual(events, ["connected", true, "disconnected", false, "connected", true]);
});

scenario("a provider notices that its document was replaced while it was disconnected", async (room) => {
  const remote = room.remote("ann"), ann = room.provider(remote);
  type(ann, "old");
  await allShow("old", ann);
  ann.disconnect();
  await until(() => !remote.current);
  await room.remote("bob").delete();
  await room.create();
  ann.connect();
  await until(() => ann.error?.name === "DocumentReplaced");
  assert.deepEqual([ann.synced, (await remote.read()).last], [false, 0]);
});

scenario("cursors are shared without oversized fields, and leave with their provider", async (room) => {
  const ann = await room.join("ann"), rita = await room.join("rita");
  type(ann, "text");
  const position = Y.createRelativePositionFromTypeIndex(ann.doc.getText(), 2), cursor = { anchor: position, head: position };
  ann.awareness.setLocalState({ user: { name: "Ann" }, avatar: "é".repeat(1100), cursor });
  await until(() => peersOf(rita)[0]?.[1].user);
  assert.deepEqual(peersOf(rita), [[ann.doc.clientID, JSON.parse(JSON.stringify({ user: { name: "Ann" }, cursor }))]]);
  assert.equal(rita.principalOf(ann.doc.clientID), "ann@acme");
  await allShow("text", ann, rita);
  ann.destroy();
  await until(() => peersOf(rita).length === 0);
});

scenario("a forged or malformed awareness entry affects no other client's state", async (room) => {
  const ann = await room.join("ann"), forger = room.remote("rita"), client = ann.doc.clientID;
  const named = (provider) => peersOf(provider).map(([id, state]) => `${provider.principalOf(id)} ${state.name}`).sort().join();
  forger.subscribe(() => {});
  forger.present({ client, clock: 2 ** 40, state: '{"name":"forged","cursor":{"anchor":{}},"focusing":true,"focusPos":{}}' });
  const bob = await room.join("bob");
  ann.awareness.setLocalState({ name: "Ann" });
  await until(() => named(bob) === "ann@acme Ann,rita@acme forged");
  assert.equal(peersOf(bob).find(([, state]) => state.name === "forged")[1].cursor, null);
  assert.equal(peersOf(bob).find(([, state]) => state.name === "forged")[1].focusPos, null);
  forger.present({ client, clock: 2 ** 41, state: "not JSON" });
  await until(() => named(bob) === "ann@acme Ann");
  assert.deepEqual(ann.awareness.getLocalState(), { name: "Ann" });
});

scenario("destroying a provider leaves the cursor of another one", async (room) => {
  const remote = room.remote("ann"), editor = room.provider(remote), bob = await room.join("bob");
  editor.awareness.setLocalState({ name: "Ann" });
  const preview = room.provider(remote), names = () => peersOf(bob).map(([, state]) => state.name).join();
  await until(() => names() === "Ann");
  preview.awareness.setLocalState({ name: "preview" });
  await until(() => names() === "preview");
  preview.destroy();
  await until(() => names() === "Ann");
});

scenario("edits outlive their provider, even if they precede its first view", async (room) => {
  const ann = await room.join("ann"), bob = room.provider(room.remote("bob")), rita = await room.join("rita");
  for (const letter of "hello") type(ann, letter);
  ann.destroy();
  type(ann, " unsent");
  await until(() => ann.saved);
  const early = room.provider(room.remote("bob"));
  early.doc.getMap("meta").set("title", "early");
  early.doc.destroy();
  await until(() => early.saved && rita.doc.getMap("meta").get("title") === "early");
  await allShow("hello", bob, rita);
});

scenario("the next provider shows the edits and the error that a destroyed one has left", async (room) => {
  const remote = room.remote("ann"), first = room.provider(remote);
  await until(() => first.synced);
  await room.fill();
  type(first, "kept");
  first.destroy();
  const second = room.provider(remote);
  await until(() => second.error && textOf(second) === "kept");
  assert.deepEqual([first.error.name, second.error.name, second.saved], ["LogFull", "LogFull", false]);
  assert.equal(logged.filter((line) => line.includes(room.name)).length, 1);
  second.destroy();
  await room.compact();
  await allShow("kept", await room.join("rita"));
  await until(() => first.saved && !first.error);
});

scenario("a provider does not trust the view of a closed watch", async (room) => {
  const remote = room.remote("ann"), first = room.provider(remote), bob = await room.join("bob");
  await until(() => first.synced);
  first.destroy();
  await until(() => !remote.current);
  type(bob, "news");
  await until(() => bob.saved);
  const second = room.provider(remote);
  assert.equal(await new Promise((resolve) => second.on("synced", () => resolve(textOf(second)))), "news");
});

scenario("opening a note with redundant formatting stores nothing", async (room) => {
  const remote = room.remote("ann"), [one, other] = [new Y.Doc(), new Y.Doc()];
  one.getText().insert(0, "bold");
  Y.applyUpdate(other, Y.encodeStateAsUpdate(one));
  for (const doc of [one, other]) {
    doc.getText().format(0, 4, { bold: true });
    await remote.send("push", { data: base64(Y.encodeStateAsUpdate(doc)) });
  }
  const [bob, rita] = ["bob", "rita"].map((user) => room.provider(room.remote(user)));
  for (const { doc } of [bob, rita]) doc.getText(); // as an editor does. Yjs cleans up only the types that it knows to be texts
  await allShow("bold", bob, rita);
  assert.equal((await remote.read()).last, 2);
  bob.doc.getText().format(0, 4, { bold: null });
  await until(() => bob.saved && !rita.doc.getText().toDelta()[0].attributes);
});

scenario("a format applies to a late edit, although its text was deleted", async (room) => {
  const remote = room.remote("ann"), [writer, deleter] = [new Y.Doc(), new Y.Doc()], textIn = (doc) => doc.getXmlFragment().firstChild;
  const store = () => remote.send("push", { data: base64(Y.encodeStateAsUpdate(writer)) });
  writer.getXmlFragment().push([new Y.XmlText("old")]);
  Y.applyUpdate(deleter, Y.encodeStateAsUpdate(writer));
  textIn(deleter).delete(0, 3);
  textIn(writer).format(0, 3, { bold: true });
  await store();
  const pages = [await room.join("rita"), await room.join("bob"), await room.join("ann", deleter)];
  await until(() => pages.every(({ saved, doc }) => saved && textIn(doc).length === 0));
  textIn(writer).insert(1, "new");
  await store();
  await until(() => pages.every(({ doc }) => textIn(doc).length > 0));
  for (const { doc } of pages) assert.deepEqual(textIn(doc).toDelta(), [{ insert: "new", attributes: { bold: true } }]);
});

/** Ann's push is in flight while the note loses its predecessor, and Bob's edit takes the lost update's number. */
async function loseAnUpdate(room, rewind) {
  const remote = room.remote("ann"), ann = room.provider(remote), rita = await room.join("rita");
  type(ann, "old");
  await allShow("old", ann);
  const { position } = remote;
  type(ann, " lost");
  await allShow("old lost", ann, rita);
  network.cut(remote);
  type(ann, " late");
  await rewind(position);
  await until(() => !rita.saved && rita.error?.name === "ReadOnly");
  const bob = await room.join("bob");
  bob.doc.getText().insert(0, "new ");
  await allShow("new old", bob);
  network.mend(remote);
  await until(() => ann.saved);
  assert.equal(textOf(await room.join("bob")), "new old lost late");
  await allShow("new old lost late", ann, bob, rita);
  assert.equal(rita.error, undefined);
}

scenario("edits that a restore lost are sent again", (room) => {
  return loseAnUpdate(room, ({ epoch, index }) => room.repair("--back-to", `${epoch}.${index}`, "--without-alarms"));
});

scenario("edits that a repair removed within the epoch are sent again", (room) => {
  const patch = [{ op: "remove", path: "/updates/2" }, { op: "replace", path: "/last", value: 1 }];
  return loseAnUpdate(room, () => room.repair("--patch", JSON.stringify(patch)));
});

scenario("a new document with the same key does not receive the old content", async (room) => {
  const remote = room.remote("ann"), ann = room.provider(remote), bob = await room.join("bob");
  type(bob, "old");
  await allShow("old", ann, bob);
  await room.remote("bob").delete();
  await until(() => ann.readOnly);
  assert.equal(ann.error.reason, "DOCUMENT_DELETED");
  type(ann, " and unsaved");
  await room.create();
  await remote.show();
  await until(() => ann.error?.name === "DocumentReplaced");
  assert.deepEqual([textOf(ann), ann.saved, (await remote.read()).last], ["old and unsaved", false, 0]);
});

scenario("a version of Yjs that would lose formatting is rejected", (room) => {
  const doc = new Y.Doc(), remote = room.remote("ann"), { transact } = Y.Doc.prototype;
  Y.Doc.prototype.transact = (run) => run({});
  try {
    assert.throws(() => room.provider(remote, doc), /can lose formatting/);
  } finally {
    Y.Doc.prototype.transact = transact;
  }
});

scenario("the client's status includes edits that are held back or refused", async (room) => {
  const remote = room.remote("ann"), ann = room.provider(remote), { client } = remote;
  await until(() => ann.synced);
  ann.disconnect();
  type(ann, "held");
  assert.deepEqual([client.saved, client.statusText], [false, "Unsaved changes"]);
  ann.connect();
  assert.deepEqual([client.saved, client.statusText], [false, "Saving…"]);
  await until(() => client.saved);
  assert.equal(textOf(await room.join("bob")), "held");

  const reading = room.remote("rita"), rita = room.provider(reading);
  await until(() => rita.synced);
  assert.equal(reading.client.statusText, "Saved");
  type(rita, "!");
  await until(() => rita.error);
  assert.deepEqual([reading.client.saved, reading.client.statusText], [false, `Not saved: ${rita.error.message}`]);
});
