// Renders a document's state as a tree, with tables for records of one shape. Paths are JSON pointers.

import { make, more, plural } from "./parts.js";

const MEMBERS_AT_FIRST = 200;
const COLUMNS_MAX = 8;
const OPEN_DEPTH = 3;
const OPEN_MEMBERS_MAX = 20;

/** A key or text, in quotes if its ends would otherwise be invisible or ambiguous. */
export const legible = (text) => (/^$|^[\s"]|\s$/.test(text) ? JSON.stringify(text) : text);

/** Like `legible`, for any value. A text that reads like another value is quoted too. */
export const literal = (value) => (typeof value === "string" && !/^(true|false|null|\[\]|\{\}|-?[\d.]+)$/.test(value) ? legible(value) : JSON.stringify(value));

const stepsOf = (path) => path.split("/").slice(1).map((each) => each.replaceAll("~1", "/").replaceAll("~0", "~"));
const below = (path, name) => `${path}/${name.replaceAll("~", "~0").replaceAll("/", "~1")}`;
const member = (value, name) => (typeof value === "object" && value !== null && Object.hasOwn(value, name) ? value[name] : undefined);
export const valueAt = (value, path) => stepsOf(path).reduce(member, value);

const isPlain = (value) => typeof value !== "object" || value === null || Object.keys(value).length === 0;
const isFlatRecord = (value) => !isPlain(value) && !Array.isArray(value) && Object.values(value).every(isPlain);

/**
 * past: an answer of /api/past. limits: how many members are shown at the paths where the user has asked for more.
 * explain(path) and extend(path, limit) are called when the user clicks a value, or asks for more.
 */
export function stateTree({ value: state, changed, totals = {}, computed = [] }, limits, explain, extend) {
  const isChanged = (path) => changed.some((each) => path === each || path.startsWith(`${each}/`));
  const hasChanges = (path) => isChanged(path) || changed.some((each) => each.startsWith(`${path}/`));
  const mark = (path) => (hasChanges(path) ? make("span", { className: "changed" }, "changed") : null);
  const label = (name) => make("span", { className: "key" }, legible(name));

  function members(value, path) {
    const entries = Object.entries(value);
    const columns = entries.every(([, row]) => isFlatRecord(row)) ? [...new Set(entries.flatMap(([, row]) => Object.keys(row)))] : [];
    const limit = limits.get(path) ?? MEMBERS_AT_FIRST;
    const isTable = path !== "" && columns.length > 0 && columns.length <= COLUMNS_MAX;
    const shown = isTable
      ? table(entries.toReversed().slice(0, limit), columns, path)
      : make("ul", { className: "tree" }, entries.slice(0, limit).map(([name, each]) => item(name, each, below(path, name))));
    const hidden = entries.length - limit;
    if (hidden <= 0) return [shown];
    const offer = `Show ${Math.min(limit, hidden).toLocaleString("en")} more of ${plural(entries.length, isTable ? "row" : "value")}`;
    return [shown, more(offer, () => extend(path, 2 * limit))];
  }

  function table(entries, columns, path) {
    const head = ["key", ...columns].map((column) => make("th", { scope: "col" }, column));
    const rows = entries.map(([name, row]) => {
      const rowPath = below(path, name);
      const cells = columns.map((column) => make("td", { "data-title": column }, Object.hasOwn(row, column) ? leaf(row[column], below(rowPath, column)) : null));
      return make("tr", { "data-key": name }, make("th", { scope: "row" }, label(name), mark(rowPath)), cells);
    });
    return make("table", { className: "plain records", "aria-label": path }, make("thead", {}, make("tr", {}, head)), make("tbody", {}, rows));
  }

  function item(name, value, path) {
    if (isPlain(value)) return make("li", { "data-key": name }, label(name), leaf(value, path), mark(path));
    const depth = stepsOf(path).length;
    const count = Object.keys(value).length;
    const total = depth === 1 ? member(totals, name) : undefined;
    const size = make("span", { className: "quiet" }, total === undefined ? ` ${count}` : ` the latest ${count} of ${total}`);
    const open = depth <= OPEN_DEPTH && (count <= OPEN_MEMBERS_MAX || hasChanges(path));
    return make("li", { "data-key": name }, make("details", { open }, make("summary", {}, label(name), size, mark(path)), members(value, path)));
  }

  function leaf(value, path) {
    if (computed.includes(stepsOf(path)[0])) return make("span", { className: "leaf", title: "Computed for this viewer" }, literal(value));
    return make("button", { type: "button", className: "leaf", title: "Show the commands that set this value", onclick: () => explain(path) }, literal(value));
  }

  if (isPlain(state)) return [make("p", { className: "quiet" }, "No field is visible.")];
  const removed = changed.filter((path) => valueAt(state, path) === undefined);
  return [...members(state, ""), removed.length ? make("p", { className: "quiet" }, `removed: ${removed.join(", ")}`) : null];
}
