// Random edits of a Y.Doc, and random cursors.

import { int32, oneOf } from "lib0/prng";
import * as Y from "yjs";

const HALF_AN_EMOJI = "😀".slice(0, 1);

export const PLAIN = { words: ["a", "hello ", "the plan", "\n"], values: [true, 7, "blue"] };
export const UNUSUAL = {
  words: [...PLAIN.words, "😀", "a👩‍👩‍👧b", "e\u0301", "日本語", "\0"], // with half an emoji in a text, Yjs itself diverges
  values: [null, "", HALF_AN_EMOJI, 0.1 + 0.2, 1e19, -0, 2 ** 53, { z: 1, a: { y: [], b: null }, m: 3 }, [1, [2.5, "😀"]]],
  // Yjs stores formats as JSON, which lacks these.
  beyondJson: [() => [7n], () => NaN, () => -Infinity, () => new Uint8Array([0, 255]), () => [undefined], () => new Y.Doc({ guid: "sub", meta: { a: 1 } })],
  hasHooks: true,
};

const placeIn = (random, type) => int32(random, 0, type.length);
const keyOf = (random) => oneOf(random, ["bold", "link", "color"]);
const valueOf = (random, { values, beyondJson = [] }) => oneOf(random, [...values.map((value) => () => value), ...beyondJson])();

function rangeIn(random, type) {
  const at = placeIn(random, type);
  return [at, Math.min(int32(random, 1, 4), type.length - at)];
}

function textIn(random, doc) {
  const paragraphs = doc.getXmlFragment("xml").toArray().filter((node) => node instanceof Y.XmlElement);
  return oneOf(random, [doc.getText("text"), oneOf(random, paragraphs)?.firstChild ?? doc.getText("text")]);
}

function insert(random, doc, { words }) {
  const text = textIn(random, doc);
  text.insert(placeIn(random, text), oneOf(random, words));
}

const EDITS = [
  insert,
  insert,
  insert,
  function remove(random, doc) {
    const type = oneOf(random, [textIn(random, doc), textIn(random, doc), doc.getArray("array"), doc.getXmlFragment("xml")]);
    type.delete(...rangeIn(random, type));
  },
  function format(random, doc, { values }) {
    const text = textIn(random, doc), [at, length] = rangeIn(random, text), attributes = { [keyOf(random)]: oneOf(random, values) };
    // A format that changes nothing makes no update, but would still break an emoji that it divides, for its author alone.
    const content = text.toDelta().map(({ insert }) => insert).join("");
    if (content.slice(at, at + length).isWellFormed() && content.slice(at).isWellFormed()) text.format(at, length, attributes);
  },
  function set(random, doc, palette) {
    const root = doc.getMap("map"), map = oneOf(random, [root, root.get("nested") ?? root.set("nested", new Y.Map())]);
    map.set(keyOf(random), valueOf(random, palette));
  },
  function append(random, doc, palette) {
    doc.getArray("array").push([valueOf(random, palette)]);
  },
  function addNode(random, doc, { words, values, hasHooks }) {
    const xml = doc.getXmlFragment("xml"), paragraph = new Y.XmlElement("paragraph");
    paragraph.setAttribute(keyOf(random), oneOf(random, values));
    paragraph.insert(0, [new Y.XmlText(oneOf(random, words))]);
    xml.insert(placeIn(random, xml), [hasHooks && int32(random, 0, 5) === 0 ? new Y.XmlHook("chart") : paragraph]);
  },
];

/** Makes one edit, with the words and values of a palette. */
export function edit(random, doc, palette) {
  oneOf(random, EDITS)(random, doc, palette);
}

/** An awareness state. The padding may exceed the limit of a presence value, or that of an awareness message. */
export function cursor(random, doc, padding) {
  const text = doc.getText("text"), at = Y.createRelativePositionFromTypeIndex(text, placeIn(random, text));
  return { cursor: { anchor: at, head: at }, user: { name: "😀", avatar: "x".repeat(padding) } };
}
