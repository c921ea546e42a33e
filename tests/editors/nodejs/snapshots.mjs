// Generated tests of `snapshotOf`: `node snapshots.mjs SEEDS`. The oracle is a Y.Doc that has received the valid updates.

import assert from "node:assert/strict";
import * as prng from "lib0/prng";
import * as Y from "yjs";

import { snapshotOf } from "./node_modules/moot-client/yjs/snapshot.js";
import { contentOf, updatesOf } from "./sessions.mjs";

function loaded(updates, gc = true) {
  const doc = new Y.Doc({ gc });
  doc.transact(() => updates.forEach((update) => Y.applyUpdate(doc, update)));
  return doc;
}

/** Returns an update that decodes, but makes Yjs throw after it has inserted text, and only once `predecessor` has arrived. */
function halfValid(clientID, predecessor) {
  const doc = Object.assign(loaded([predecessor]), { clientID }), text = doc.getText("text"), before = Y.encodeStateVector(doc);
  text.insert(text.length, "half");
  text.insert(0, "!");
  Object.assign(doc.store.clients.get(clientID).at(-1), { origin: Y.createID(clientID, 99), rightOrigin: null });
  const update = Y.encodeStateAsUpdate(doc, before);
  Y.decodeUpdate(update);
  assert.throws(() => loaded([predecessor, update]));
  return update;
}

for (let seed = 1; seed <= Number(process.argv[2]); seed++) {
  const random = prng.create(seed), gc = prng.bool(random), isShuffled = seed % 2, valid = updatesOf(random), log = [];
  const addAnywhere = (update) => log.splice(prng.int32(random, 0, log.length), 0, update);
  valid.forEach(isShuffled ? addAnywhere : (update) => log.push(update));
  if (seed % 3) [valid[0].slice(0, -1), new Uint8Array(), halfValid(7, Y.mergeUpdates(valid.slice(0, 10)))].forEach(addAnywhere);

  let snapshot = new Uint8Array();
  while (log.length > 0) snapshot = snapshotOf(Y, snapshot, log.splice(0, prng.int32(random, 1, 50)), { gc });
  // Yjs itself replaces half an emoji in a mark that has to wait for a predecessor.
  const shown = (doc) => (isShuffled ? contentOf(doc).replaceAll("\\ud83d", "\ufffd") : contentOf(doc));
  const actual = loaded([snapshot], gc), expected = loaded(valid, gc);
  assert.equal(shown(actual), shown(expected), `seed ${seed}`);
  assert.ok(Y.equalSnapshots(Y.snapshot(actual), Y.snapshot(expected)), `seed ${seed}: the same items exist and are deleted`);
  if (gc) continue;
  const [past, expectedPast] = [actual, expected].map((doc) => Y.createDocFromSnapshot(doc, Y.snapshot(loaded(valid.slice(0, 20)))));
  assert.equal(shown(past), shown(expectedPast), `seed ${seed}: deleted content is kept`);
}

assert.throws(() => snapshotOf(Y, new Uint8Array([9, 9]), []), "a damaged snapshot is never replaced");
