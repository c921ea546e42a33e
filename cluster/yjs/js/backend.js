// The entry point `moot-client/yjs/backend`: reads, edits and restores a Yjs document without watching it. See backend.d.ts.

import * as Y from "yjs";

import { readLog, sendInEpoch } from "./log.js";
import { snapshotOf } from "./snapshot.js";
import { MESSAGE_BYTES_MAX } from "./updates.js";

export async function load(document, { gc = true } = {}) {
  return docOf(await readLog(document), gc);
}

function docOf({ snapshot, updates }, gc) {
  const doc = new Y.Doc({ gc });
  Y.applyUpdate(doc, snapshotOf(Y, snapshot, updates, { gc }));
  return doc;
}

export async function readText(document, name = "default") {
  // Updates do not record the type of a root. Read as a text, a fragment yields its children as embeds.
  const parts = partsOf((await load(document)).getText(name));
  return parts.map(textOf).join(parts.some((part) => typeof part === "string") ? "" : "\n");
}

const partsOf = (text) => text.toDelta().map(({ insert }) => insert);

function textOf(node) {
  if (node instanceof Y.XmlText) return partsOf(node).map(textOf).join("");
  if (!(node instanceof Y.XmlElement)) return typeof node === "string" ? node : "";
  if (["hardBreak", "hard_break"].includes(node.nodeName)) return "\n";
  const children = node.toArray();
  return children.map(textOf).join(children.some((child) => child instanceof Y.XmlText) ? "" : "\n");
}

export async function edit(document, change) {
  if (typeof change !== "function") throw new TypeError("edit needs a function: (doc) => { ... }");
  const log = await readLog(document);
  const doc = docOf(log, true), updates = [];
  doc.on("update", (update) => updates.push(update));
  const result = await change(doc);
  if (updates.length === 0) return result;
  // After a restore, the update might refer to content that is gone, and nobody would ever see it.
  const send = (channel, payload) => sendInEpoch(document, log.epoch, channel, payload);
  const update = Y.mergeUpdates(updates);
  if (update.length <= MESSAGE_BYTES_MAX) await send("push", { data: Buffer.from(update).toString("base64") });
  else await send("push_file", { file: await document.upload(new Blob([update])) });
  return result;
}

export async function restore(document, version) {
  const past = new Y.Doc();
  try {
    Y.applyUpdate(past, version);
  } catch (cause) {
    throw new TypeError("`version` must be the result of Y.encodeStateAsUpdate", { cause });
  }
  await edit(document, (doc) => {
    // Undoing all later changes leaves the unchanged parts alone, so cursors and concurrent edits keep their places.
    // Only a root with a type reports its changes, but any type will do.
    const roots = [...new Set([...doc.share.keys(), ...past.share.keys()])].map((name) => past.getMap(name));
    const history = new Y.UndoManager(roots, { doc: past, captureTimeout: Infinity });
    Y.applyUpdate(past, Y.encodeStateAsUpdate(doc));
    history.undo();
    Y.applyUpdate(doc, Y.encodeStateAsUpdate(past, Y.encodeStateVector(doc)));
  });
}
