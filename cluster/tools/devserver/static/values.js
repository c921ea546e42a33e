// Shows values of documents: records as tables, lists, files.

import { about, make, page } from "/parts.js";

export function show(value) {
  if (value === null || value === undefined) return make("span", { className: "value none" }, "none");
  if (Array.isArray(value)) return showList(value);
  if (isBlob(value)) return showBlob(value);
  if (typeof value === "object") return showObject(value);
  const text = typeof value === "string" ? value : JSON.stringify(value);
  return text === "" ? make("span", { className: "value none" }, "empty") : make("span", { className: "value" }, text);
}

function showList(values) {
  if (values.length === 0) return make("span", { className: "value none" }, "empty");
  if (values.every(isBlob)) return make("span", {}, ...values.map(showBlob));
  if (values.every((value) => typeof value === "object" && value !== null)) return showRows(values.map((value) => ["", value]));
  return make("ul", { className: "chips value" }, ...values.map((value) => make("li", {}, value === null ? "–" : String(value))));
}

function showObject(value) {
  const entries = Object.entries(value);
  if (entries.length === 0) return make("span", { className: "value none" }, "empty");
  const objects = entries.every(([, each]) => typeof each === "object" && each !== null && !Array.isArray(each) && !isBlob(each));
  return objects ? showRows(entries) : showMembers(entries);
}

function showMembers(entries) {
  return make("dl", {}, ...entries.flatMap(([name, each]) => [make("dt", {}, name), make("dd", {}, show(each))]));
}

function showRows(entries) {
  const columns = [...new Set(entries.flatMap(([, row]) => Object.keys(row)))];
  const named = entries.some(([name]) => name !== ""); // messages name rows by their ids
  const head = make("tr", {}, ...(named ? [make("th", {}, "")] : []), ...columns.map((column) => make("th", {}, column)));
  const rows = entries.map(([name, row]) =>
    make("tr", {}, ...(named ? [make("td", {}, name)] : []), ...columns.map((column) => make("td", {}, column in row ? show(flat(row[column])) : ""))));
  return make("table", {}, make("thead", {}, head), make("tbody", {}, ...rows));
}

const isBlob = (value) => typeof value === "object" && value !== null && Object.keys(value).sort().join() === "hash,media_type,size";

// the server sends the bytes only if this principal may see the blob
function showBlob(blob) {
  const { who, wanted } = page.shown;
  const source = `/api/blob?${about([["as", who], ["hash", blob.hash], ["arguments", JSON.stringify(wanted)]])}`;
  const label = `${blob.media_type}, ${blob.size} bytes`;
  const inside = /^image\/(png|jpeg|gif|webp|avif)(;|$)/.test(blob.media_type) ? make("img", { src: source, alt: label }) : label;
  return make("a", { className: "blob", href: source, title: `${label}, ${blob.hash}`, download: blob.hash.slice(0, 12) }, inside);
}

// shows a small record inside a row on one line
function flat(value) {
  const small = typeof value === "object" && value !== null && !Array.isArray(value) && !isBlob(value)
    && Object.values(value).every((each) => typeof each !== "object" || each === null);
  return small ? Object.values(value).join(" · ") : value;
}
