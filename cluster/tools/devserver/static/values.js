// Shows values of documents: records as tables, lists, files. `viewer` is the principal whose value it is.

import { about, make } from "./parts.js";

const LONG_TEXT = 30;

const isObject = (value) => typeof value === "object" && value !== null;
const isBlob = (value) => isObject(value) && Object.keys(value).sort().join() === "hash,media_type,size";
const isRecord = (value) => isObject(value) && !Array.isArray(value) && !isBlob(value);
const nothing = (text) => make("span", { className: "value none" }, text);

export function show(value, viewer) {
  if (value === null || value === undefined) return nothing("none");
  if (value === "" || (isObject(value) && Object.keys(value).length === 0)) return nothing("empty");
  if (Array.isArray(value)) return showList(value, viewer);
  if (isBlob(value)) return showBlob(value, viewer);
  if (isObject(value)) return showObject(value, viewer);
  return showText(String(value), "value");
}

/** Long text may break anywhere, so that it does not push the other columns of a table out of sight. */
export function showText(text, className) {
  const element = make("span", { className }, text);
  element.classList.toggle("long", text.length > LONG_TEXT);
  return element;
}

function showList(values, viewer) {
  if (values.every(isRecord)) return showRows(values, [], viewer);
  return make("ul", { className: "chips" }, ...values.map((value) => make("li", {}, show(value, viewer))));
}

function showObject(value, viewer) {
  if (Object.values(value).every(isRecord)) return showRows(Object.values(value), Object.keys(value), viewer);
  return make("dl", {}, ...Object.entries(value).flatMap(([name, each]) => [make("dt", {}, name), make("dd", {}, show(each, viewer))]));
}

/** ids: those by which messages name the rows, if there are any. */
function showRows(records, ids, viewer) {
  const columns = [...new Set(records.flatMap(Object.keys))];
  const head = make("tr", {}, ...columns.map((column) => make("th", {}, column)));
  const rows = records.map((record) => make("tr", {}, ...columns.map((column) => make("td", {}, column in record ? show(record[column], viewer) : ""))));
  if (ids.length) head.prepend(make("th"));
  ids.forEach((id, place) => rows[place].prepend(make("td", {}, id)));
  return make("table", {}, make("thead", {}, head), make("tbody", {}, ...rows));
}

/** The server sends the bytes only if the principal may see the blob. */
function showBlob(blob, { who, wanted }) {
  const source = `/api/blob?${about([["as", who], ["hash", blob.hash], ["arguments", JSON.stringify(wanted)]])}`;
  const label = `${blob.media_type}, ${blob.size} bytes`;
  const inside = /^image\/(png|jpeg|gif|webp|avif)(;|$)/.test(blob.media_type) ? make("img", { src: source, alt: label }) : label;
  return make("a", { className: "blob", href: source, title: `${label}, ${blob.hash}`, download: blob.hash.slice(0, 12) }, inside);
}
