// What is busy now, as `moot top` shows it: see busy.py in overview.

import { addressOf } from "./documents.js";
import { byId, duration, make, percent, put, table } from "./parts.js";
import { legible } from "./values.js";

const number = { number: true };
const name = (title) => [title, (row) => row.name];
const busy = ["busy", (row) => percent(row.busy), number];
const count = (title, field) => [title, (row) => row[field].toLocaleString("en"), number];
const since = (title, field) => [title, (row) => (row[field] ? duration(row[field]) : "–"), number];
const link = (address) => (address.startsWith("system/") ? address : make("a", { href: addressOf(address) }, legible(address)));
const TABLES = {
  documents: [["document", (row) => link(row.name)], ["source", (row) => `${row.reads ? "reads" : "messages"} from ${row.principal ?? "several users"}`], busy],
  handlers: [name("handler"), ["per call", (row) => duration(row.each_ms), number], busy],
  principals: [name("user"), busy],
  spaces: [name("space"), busy],
  shards: [name("shard"), busy],
  clients: [name("client"), count("streams", "streams"), count("watches", "watches")],
  workers: [["workers", (row) => `${row.principal} in ${row.space}`], count("in progress", "in_work"), since("oldest", "oldest_ms"), count("documents waiting", "documents_waiting"), since("behind for", "behind_ms")],
};

function nothing(found) {
  if (found.nodes.length === 0) return "No load data is available.";
  return found.named ? "No document has been used recently." : "Only operators can see the load by document and user.";
}

export function showBusy(found) {
  const kinds = Object.keys(TABLES).filter((kind) => found[kind].length);
  put(byId("busy"), found, () => (kinds.length === 0 ? make("p", { className: "quiet" }, nothing(found)) : kinds.map((kind) => {
    const shown = table(`Busy ${kind}`, TABLES[kind], found[kind]);
    shown.className = `of-${kind} ${kind === "workers" ? "" : "plain"}`; // it has too many columns for a phone
    return shown;
  })));
}
