// What all views share: elements, calls to the server, and numbers as people read them.
// Text from documents and nodes is only ever inserted as text, never as HTML.

export const byId = (id) => document.getElementById(id);

export function make(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name in element && !name.startsWith("aria")) element[name] = value;
    else element.setAttribute(name, value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined));
  return element;
}

// The address that the dashboard prints for a secure cluster ends with a key. It stays in this tab.
const given = new URLSearchParams(location.hash.slice(1)).get("key");
if (given) {
  sessionStorage.setItem("key", given);
  history.replaceState(null, "", "#/");
}
const key = sessionStorage.getItem("key");
const headers = key ? { authorization: `Bearer ${key}` } : {};

// Throws {reason, message, next}.
export async function ask(name, parameters = {}) {
  const response = await open(name, parameters);
  return response.json();
}

// Sends an order: see actions.py. Throws like `ask`.
export async function order(name, action, fields) {
  const sent = { method: "POST", headers: { ...headers, "content-type": "application/json" }, body: JSON.stringify({ action, fields }) };
  const response = await open(name, {}, undefined, sent);
  return response.json();
}

export async function open(name, parameters = {}, signal = undefined, sent = { headers }) {
  let response;
  try {
    response = await fetch(`/api/${name}?${new URLSearchParams(parameters)}`, { ...sent, signal });
  } catch {
    throw { message: "the dashboard is not responding", next: [] };
  }
  if (!response.ok) throw (await response.json()).error;
  return response;
}

export function copied(command) {
  const button = make("button", { type: "button", className: "copy", "aria-label": `Copy ${command}` }, "copy");
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(command);
    button.textContent = "copied";
    setTimeout(() => { button.textContent = "copy"; }, 1500);
  });
  return make("span", { className: "command" }, make("code", {}, command), button);
}

// A next step in parts: see `parts_of` in server.py.
export const step = (parts) => make("p", { className: "next" }, parts.map((part) => (part.command ? copied(part.command) : part.text)));

export const complaint = (error) =>
  make("div", { className: "complaint", role: "alert" }, make("p", {}, error.message ?? String(error)), error.next?.length ? step(error.next) : null);

// columns: [title, cell, {number}]. On narrow screens each row becomes a small card, whose cells have their titles.
export function table(label, columns, rows, attributes = () => ({})) {
  const head = columns.map(([title, , options]) => make("th", { scope: "col", className: options?.number ? "number" : "" }, title));
  const body = rows.map((row) => make("tr", attributes(row), columns.map(([title, cell, options], place) => {
    const content = cell(row);
    return make(place ? "td" : "th", { scope: place ? null : "row", className: options?.number ? "number" : "", "data-title": title }, content ?? unknown());
  })));
  return make("table", { "aria-label": label }, make("thead", {}, make("tr", {}, head)), make("tbody", {}, body));
}

export const unknown = () => make("span", { className: "quiet", title: "unknown" }, "?");

// Keeps what has not changed, so that focus and selection survive.
export function put(place, shape, build) {
  const text = JSON.stringify(shape);
  if (place.dataset.shape === text) return;
  const focused = place.contains(document.activeElement) ? [...place.querySelectorAll("a, button, input, summary")].indexOf(document.activeElement) : -1;
  place.dataset.shape = text;
  place.replaceChildren(...[build()].flat());
  if (focused >= 0) place.querySelectorAll("a, button, input, summary")[focused]?.focus();
}

const WORDS = {
  bad: ["dead", "stopped", "cut off", "no majority", "no leader", "halted", "lags", "error", "left", "unreachable", "refused"],
  warn: ["suspect", "paused", "starting", "replaying", "draining", "decommissioning", "lacks a replica", "warning", "degraded", "unknown"],
  note: ["changes", "note"],
};
const SIGNS = { bad: "✕", warn: "!", note: "i", good: "✓" };
export const kindOf = (word) => Object.keys(WORDS).find((kind) => WORDS[kind].includes(word)) ?? "good";
// A state is a shape and a word; the colour only repeats it.
export const sign = (word) => make("span", { className: `sign ${kindOf(word)}`, "aria-hidden": "true" }, SIGNS[kindOf(word)]);
export const state = (word) => make("span", { className: `state ${kindOf(word)}` }, sign(word), word);

export const plural = (count, one, many = `${one}s`) => `${count.toLocaleString("en")} ${count === 1 ? one : many}`;
export const time = (ms) => new Date(ms).toLocaleTimeString("en-GB");
export const recent = (ms) => (new Date(ms).toDateString() === new Date().toDateString() ? time(ms) : moment(ms));
export const moment = (ms) => (ms ? new Date(ms).toLocaleString("sv-SE") : "");

export function size(bytes) {
  if (bytes === null || bytes === undefined) return null;
  for (const [unit, shift] of [["TiB", 40], ["GiB", 30]]) if (bytes >= 2 ** shift) return `${(bytes / 2 ** shift).toFixed(1)} ${unit}`;
  for (const [unit, shift] of [["MiB", 20], ["KiB", 10]]) if (bytes >= 2 ** shift) return `${Math.floor(bytes / 2 ** shift)} ${unit}`;
  return plural(bytes, "byte");
}

export function duration(ms) {
  if (ms === null || ms === undefined) return null;
  if (ms < 1) return `${ms.toFixed(2)} ms`;
  if (ms < 10) return `${ms.toFixed(1)} ms`;
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 120_000) return `${(ms / 1000).toFixed(1)} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`;
}

export const percent = (share) => (share === null || share === undefined ? null : `${(100 * share).toFixed(1)}%`);
export const rate = (count) => (count === null || count === undefined ? null : count < 10 ? String(Math.round(count * 10) / 10) : Math.round(count).toLocaleString("en"));
