// The entry point `moot-client/yjs/backend`: reads, edits and restores a Yjs document without watching it. See backend.d.ts.

import * as Y from "yjs";

import { readLog, sendInEpoch } from "./log.js";
import { snapshotOf } from "./snapshot.js";
import { MESSAGE_BYTES_MAX } from "./updates.js";

const LINE_BREAKS = ["hardBreak", "hard_break", "linebreak"];
const INLINE = ["linebreak", "link", "autolink", "mark", "overflow"];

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
  return textOf((await load(document)).getText(name));
}

function textOf(node) {
  if (typeof node === "string") return node;
  if (LINE_BREAKS.includes(kindOf(node))) return "\n";
  const children = node instanceof Y.Text ? node.toDelta().map(({ insert }) => insert) : node instanceof Y.XmlElement ? node.toArray() : [];

  // Yjs does not record which nodes are blocks. The siblings of text are taken to be inline, except for a nested list.
  const isText = (child) => (node instanceof Y.Text ? typeof child === "string" : child instanceof Y.XmlText);
  const hasText = children.some((child) => isText(child) || INLINE.includes(kindOf(child)));
  const isBlock = children.map((child) => !hasText || kindOf(child) === "list");
  return children.map((child, at) => (at > 0 && (isBlock[at - 1] || isBlock[at]) ? "\n" : "") + textOf(child)).join("");
}

/** Returns the editor's name for a node. Lexical stores it as `__type`. */
function kindOf(node) {
  if (node instanceof Y.XmlElement) return node.nodeName;
  if (node instanceof Y.XmlText) return node.getAttribute("__type");
  return node instanceof Y.Map ? node.get("__type") : undefined;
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
