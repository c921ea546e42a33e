// Reads, validates and batches Yjs updates.

import * as Y from "yjs";

/** A larger update is sent as a file. */
export const MESSAGE_BYTES_MAX = 128 * 1024;
/** The time that `Y.mergeUpdates` takes grows faster than the number of updates. */
const BATCH_UPDATES_MAX = 256;

/** Returns what a reader lacks if it has the updates up to the number `applied`, as base64 strings and blob references. */
export function updatesAfter(view, applied) {
  const updates = applied < view.through ? [view.snapshot] : [];
  for (let number = Math.max(applied, view.through) + 1; number <= view.last; number++) {
    const { data, file } = view.updates[number];
    updates.push(file ?? data);
  }
  return updates;
}

/** Whether a view has the log of an earlier one as its beginning. Equal epochs do not prove that if the cluster was replaced. */
export function continues(earlier, view) {
  if (view.last < earlier.last || view.through < earlier.through || view.through > earlier.last) return false;
  if (earlier.content_id && view.content_id !== earlier.content_id) return false;
  if (view.through === earlier.through && view.snapshot?.hash !== earlier.snapshot?.hash) return false;
  for (let number = view.through + 1; number <= earlier.last; number++) {
    const before = earlier.updates[number], now = view.updates[number];
    if (now.data !== before.data || now.file?.hash !== before.file?.hash) return false;
  }
  return true;
}

/** Whether the log has an update with this `data`, or a file of this `size`. */
export function hasRow(view, { data, size }) {
  for (let number = view.last; number > view.through; number--) {
    const row = view.updates[number];
    if (size ? row.file?.size === size : row.data === data) return true;
  }
  return false;
}

/**
 * Stops Yjs from deleting the formatting marks that look redundant after a remote transaction. That would be an edit that no user
 * made, and it changes the content if a concurrent insertion lands between the marks. Yjs 13 has no public option for this.
 */
function keepFormats(transaction) {
  transaction._needFormattingCleanup = false;
}

/** Throws if this version of Yjs ignores `keepFormats`. */
export function checkKeepsFormats() {
  new Y.Doc().transact((transaction) => {
    if ("_needFormattingCleanup" in transaction) return;
    throw new Error("This version of Yjs can lose formatting during concurrent edits. Install Yjs 13.6.3 or a later 13.x.");
  });
}

/** Applies updates, given as bytes or base64, in one transaction. Nodes store whatever an editor sends, so some may be invalid. */
export function applyValid(doc, updates, origin) {
  const applyAll = () => {
    for (const update of updates) {
      try {
        const bytes = typeof update === "string" ? bytesOf(update) : update;
        Y.decodeUpdate(bytes); // `applyUpdate` alone would apply the first half of a truncated update
        Y.applyUpdate(doc, bytes);
      } catch (error) {
        console.warn(`moot: skipped an invalid Yjs update: ${error.message}`);
      }
    }
  };
  doc.once("afterTransaction", keepFormats);
  Y.transact(doc, applyAll, origin, false);
}

/** Returns the parts of the update `content` that `stored` lacks. State vectors would not do, because they omit deletions. */
export function missingFrom(stored, content) {
  const copy = new Y.Doc(), missing = [];
  applyValid(copy, stored);
  copy.on("update", (update) => missing.push(update));
  copy.once("afterTransaction", keepFormats);
  Y.applyUpdate(copy, content);
  copy.destroy();
  return missing;
}

/** Returns one update with the effect of the `unsent` parts of the update `content`, without what has been deleted since. */
export function netEffectOf(unsent, content) {
  const copy = new Y.Doc(); // unlike the editor's document, it keeps nothing for an undo manager
  applyValid(copy, [content]);
  const sent = Y.decodeStateVector(Y.encodeStateVector(copy));
  for (const update of unsent) {
    for (const [client, clock] of Y.parseUpdateMeta(update).from) sent.set(client, Math.min(clock, sent.get(client) ?? 0));
  }
  const effect = Y.encodeStateAsUpdate(copy, Y.encodeStateVector(sent));
  copy.destroy();
  return effect;
}

/** Removes and returns the first updates of a queue: as many as fit into a message, but at least one. */
export function takeBatch(queue) {
  let count = 1, bytes = queue[0].length;
  while (count < Math.min(queue.length, BATCH_UPDATES_MAX) && (bytes += queue[count].length) <= MESSAGE_BYTES_MAX) count++;
  return queue.splice(0, count);
}

export function base64Of(bytes) {
  let text = "";
  for (let at = 0; at < bytes.length; at += 8192) text += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return btoa(text);
}

function bytesOf(base64) {
  const text = atob(base64), bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at);
  return bytes;
}
