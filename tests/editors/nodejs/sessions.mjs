// Seeded editing sessions, for the tests of snapshots and of `restore`.

import * as prng from "lib0/prng";
import * as Y from "yjs";

const VALUES = [7n, 1e19, 0.1 + 0.2, "ab🙂".slice(0, 3), { z: 1, a: [null, { b: 2 }] }, new Uint8Array([1, 2]), undefined];

function editText(random, text) {
  const at = prng.int32(random, 0, text.length), length = prng.int32(random, 0, text.length - at);
  prng.oneOf(random, [
    () => text.insert(at, prng.oneOf(random, ["tea ", "🙂", "é"])),
    () => text.delete(at, Math.min(length, 3)),
    () => text.format(at, length, { bold: prng.oneOf(random, [true, null, { title: VALUES[3] }]) }),
  ])();
}

export function editRandomly(random, doc) {
  const page = doc.getXmlFragment("page"), map = doc.getMap("map"), key = prng.oneOf(random, ["a", "b"]);
  const texts = page.toArray().filter((each) => each instanceof Y.XmlText);
  prng.oneOf(random, [
    () => editText(random, doc.getText("text")),
    () => editText(random, texts[0] ?? doc.getText("text")),
    () => page.push([prng.bool(random) ? new Y.XmlText("line") : new Y.XmlHook("chart")]),
    () => page.length > 2 && page.delete(0),
    () => map.set(key, prng.oneOf(random, VALUES)),
    () => map.set(key, Y.Array.from([1, 2])),
    () => map.delete(key),
  ])();
}

/** Returns the updates of three editors who sometimes receive each other's edits. */
export function updatesOf(random) {
  const updates = [], docs = [1, 2, 3].map((clientID) => Object.assign(new Y.Doc(), { clientID }));
  for (const doc of docs) doc.on("update", (update, origin) => origin || updates.push(update));
  for (let step = 0; step < 40; step++) {
    const doc = prng.oneOf(random, docs);
    if (prng.int32(random, 0, 3) === 0) Y.applyUpdate(doc, Y.encodeStateAsUpdate(prng.oneOf(random, docs)), "remote");
    editRandomly(random, doc);
  }
  return updates;
}

/** Returns what an editor can observe, including the order of an object's keys. */
export function contentOf(doc) {
  const page = doc.getXmlFragment("page").toArray().map((each) => each.toDelta?.() ?? each.hookName);
  const content = [doc.getText("text").toDelta(), page, Object.entries(doc.getMap("map").toJSON()).sort(([a], [b]) => a.localeCompare(b))];
  return JSON.stringify(content, (_, value) => (typeof value === "bigint" ? `${value}n` : value));
}
