// The oracle: every update that an editor made, as Yjs encoded it, and plain Y.Docs that are built from such updates.

import { inspect } from "node:util";
import * as Y from "yjs";

/** A new Y.Doc with exactly these updates. */
export function docOf(updates) {
  const doc = new Y.Doc();
  doc.transact((transaction) => {
    for (const update of updates) Y.applyUpdate(doc, update);
    transaction.local = true; // after a remote transaction, Yjs makes edits of its own, which remove redundant formats
  });
  return doc;
}

function plain(value) {
  if (value instanceof Y.Text) return value.toDelta();
  if (value instanceof Y.XmlElement) return [value.nodeName, Object.entries(value.getAttributes()).sort(), value.toArray().map(plain)];
  if (value instanceof Y.XmlFragment || value instanceof Y.Array) return value.toArray().map(plain);
  if (value instanceof Y.Map) return [value.hookName, [...value.keys()].sort().map((key) => [key, plain(value.get(key))])];
  if (value instanceof Y.Doc) return { guid: value.guid, meta: value.meta };
  return value instanceof Uint8Array ? [...value] : value;
}

/** The content of a document as text, which also shows the types of values and the order of their members. */
function contentOf(doc) {
  const roots = [doc.getText("text"), doc.getXmlFragment("xml"), doc.getArray("array"), doc.getMap("map"), doc.getMap("paste")];
  return inspect(roots.map(plain), { depth: null, maxArrayLength: null, maxStringLength: 1000, breakLength: Infinity, compact: true });
}

export class Oracle {
  /** All edits in order: `{ update, label, structs, ds }`. */
  #edits = [];

  record(update, label) {
    this.#edits.push({ update, label, ...Y.decodeUpdate(update) });
    return this.#edits.at(-1);
  }

  /** Records a removal of redundant formats by Yjs. It is part of the content once it is stored, but no user has entered it. */
  recordCleanup(update) {
    this.record(update, undefined);
  }

  /** The edits whose insertions and deletions a document has. */
  editsIn({ store }) {
    const deleted = Y.createDeleteSetFromStructStore(store).clients;
    const isInserted = ({ id, length }) => id.clock + length <= Y.getState(store, id.client);
    const isDeleted = (client, { clock, len }) => deleted.get(client)?.some((range) => range.clock <= clock && clock + len <= range.clock + range.len);
    const has = ({ structs, ds }) => structs.every(isInserted)
      && [...ds.clients].every(([client, ranges]) => ranges.every((range) => isDeleted(client, range)));
    return new Set(this.#edits.filter(has));
  }

  /** Names the first of these edits that a document lacks, if any. */
  lack(doc, edits) {
    const present = this.editsIn(doc);
    return [...edits].find((edit) => edit.label && !present.has(edit))?.label;
  }

  /** The content of a plain Y.Doc that received these edits. */
  contentWith(edits) {
    return contentOf(docOf([...edits].map(({ update }) => update)));
  }
}

/** Shows where a document differs from the expected content, if it does. */
export function difference(doc, expected) {
  const actual = contentOf(docOf([Y.encodeStateAsUpdate(doc)])); // an author keeps half an emoji, which Yjs replaces when it encodes it
  if (actual === expected) return undefined;
  let at = 0;
  while (actual[at] === expected[at]) at++;
  const [has, wants] = [actual, expected].map((content) => content.slice(Math.max(0, at - 40), at + 60));
  return `has «${has}» instead of «${wants}»`;
}
