// What all views share: elements and their updates, calls to the server, and numbers as people read them.
// Text from documents and nodes is only ever inserted as text, never as HTML.

/** @type {(id: string) => any} */
export const byId = (id) => document.getElementById(id);

/** @type {WeakMap<EventTarget, Record<string, (event: any) => void>>} The handlers from an element's latest rendering. */
const handlers = new WeakMap();

/** @param {Event} event */
function dispatch(event) {
  if (event.currentTarget) handlers.get(event.currentTarget)?.[event.type]?.(event);
}

/** @type {(element: Element, byType: Record<string, (event: any) => void>) => void} */
function listen(element, byType) {
  handlers.set(element, byType);
  for (const type of Object.keys(byType)) element.addEventListener(type, dispatch);
}

/** @type {(tag: string, attributes?: Record<string, any>, ...children: any[]) => any} */
export function make(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  /** @type {Record<string, (event: any) => void>} */
  const byType = {};
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) byType[name.slice(2)] = value;
    else if (name in element && !name.startsWith("aria")) Object.assign(element, { [name]: value });
    else element.setAttribute(name, value);
  }
  listen(element, byType);
  element.append(...present(children));
  return element;
}

/** @param {any[]} children */
const present = (children) => children.flat().filter((child) => child !== null && child !== undefined);

/** @type {Map<HTMLElement, () => void>} The updates that wait for the end of a click. */
const postponed = new Map();
let pressed = false;

function release() {
  pressed = false;
  setTimeout(() => { // after the click event
    for (const update of [...postponed.values()]) update();
  });
}

addEventListener("pointerdown", ({ button, target }) => {
  pressed = button === 0 && target instanceof Element && target.closest("a, button, summary") !== null;
});
for (const type of ["pointerup", "pointercancel", "contextmenu", "blur"]) addEventListener(type, release);

/**
 * Shows what `build` returns in `place`, unless `shape` is the same as last time.
 *
 * The elements that are already there are updated in place, so focus, selection, scroll positions, typed text and open panels
 * survive. While the user holds a click, nothing moves. What `build` returns is therefore only a description:
 * - A handler is an `on...` attribute of `make`, and finds its element in `event.currentTarget`.
 * - Siblings are matched by tag, class and `data-key`, in order. Give a key to whatever stands for a particular thing.
 * - An element with `data-own` manages itself, like a form, and is left alone for as long as its key is rendered.
 *
 * @type {(place: HTMLElement, shape: unknown, build: () => any) => void}
 */
export function put(place, shape, build) {
  postponed.delete(place);
  const text = JSON.stringify(shape);
  if (place.dataset.shape === text) return;
  if (pressed) {
    postponed.set(place, () => put(place, shape, build));
    return;
  }
  const focused = document.activeElement;
  place.dataset.shape = text;
  updateChildren(place, present([build()]).map((each) => (each instanceof Node ? each : new Text(each))));
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true }); // it moved
}

/** @param {Node} node */
const identity = (node) => (node instanceof Element ? `${node.nodeName} ${node.getAttribute("class")} ${node.getAttribute("data-key")}` : "text");

/** @type {(parent: Node, wanted: Node[]) => void} */
function updateChildren(parent, wanted) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const child of [...parent.childNodes].reverse()) {
    const alike = unused.get(identity(child)) ?? [];
    alike.push(child);
    unused.set(identity(child), alike);
  }
  const children = wanted.map((fresh) => {
    const old = unused.get(identity(fresh))?.pop();
    if (old && old !== fresh) updateNode(old, fresh);
    return old ?? fresh;
  });
  for (const child of [...unused.values()].flat()) child.remove();
  let next = parent.firstChild;
  for (const child of children) {
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
  }
}

/** @type {(old: Node, fresh: Node) => void} */
function updateNode(old, fresh) {
  if (!(old instanceof Element && fresh instanceof Element)) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  if (old.hasAttribute("data-own")) return;
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === old.getAttribute(name)) continue; // the user decides what is open
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }
  listen(old, handlers.get(fresh) ?? {});
  updateChildren(old, [...fresh.childNodes]);
}

// The URL that the dashboard prints for a secure cluster ends with a key, which stays in this tab. Returns whether it had one.
// view: the fragment that takes the key's place.
export function takeKey(view) {
  const key = new URLSearchParams(location.hash.slice(1)).get("key");
  if (!key) return false;
  sessionStorage.setItem("key", key);
  history.replaceState(null, "", view || "#/");
  return true;
}

// Throws {reason, message, next}.
export async function ask(name, parameters = {}) {
  const response = await open(name, parameters);
  return response.json();
}

// Sends an action: see actions.py. Throws like `ask`.
export async function order(name, action, fields) {
  const sent = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify({ action, fields }) };
  const response = await open(name, {}, undefined, sent);
  return response.json();
}

/** @type {(name: string, parameters?: any, signal?: AbortSignal, sent?: RequestInit) => Promise<Response>} */
export async function open(name, parameters = {}, signal = undefined, sent = {}) {
  const headers = new Headers(sent.headers);
  const key = sessionStorage.getItem("key");
  if (key) headers.set("authorization", `Bearer ${key}`);
  let response;
  try {
    response = await fetch(`/api/${name}?${new URLSearchParams(parameters)}`, { ...sent, headers, signal });
  } catch {
    throw { message: "the dashboard is not responding", next: [] };
  }
  if (!response.ok) throw (await response.json()).error;
  return response;
}

export function copied(command) {
  /** @param {{currentTarget: HTMLElement}} event */
  async function copy({ currentTarget: pressedButton }) {
    await navigator.clipboard.writeText(command);
    pressedButton.textContent = "copied";
    setTimeout(() => { pressedButton.textContent = "copy"; }, 1500);
  }
  const button = make("button", { type: "button", className: "copy", "aria-label": `Copy ${command}`, onclick: copy }, "copy");
  return make("span", { className: "command" }, make("code", {}, command), button);
}

// A next step in parts: see `parts_of` in server.py.
export const step = (parts) => make("p", { className: "next" }, parts.map((part) => (part.command ? copied(part.command) : part.text)));

export const complaint = (error) =>
  make("div", { className: "complaint", role: "alert" }, make("p", {}, error.message ?? String(error)), error.next?.length ? step(error.next) : null);

// A button that continues a list.
export const more = (label, onclick) => make("button", { type: "button", className: "more", onclick }, label);

// columns: [title, cell, {number}]. On narrow screens each row becomes a small card, whose cells have their titles.
export function table(label, columns, rows, attributes = (_row) => ({})) {
  const head = columns.map(([title, , options]) => make("th", { scope: "col", className: options?.number ? "number" : "" }, title));
  const body = rows.map((row) => {
    const cells = columns.map(([title, cell, options], place) =>
      make(place ? "td" : "th", { scope: place ? null : "row", className: options?.number ? "number" : "", "data-title": title }, cell(row) ?? unknown()));
    return make("tr", { "data-key": cells[0].textContent, ...attributes(row) }, cells);
  });
  return make("table", { "aria-label": label }, make("thead", {}, make("tr", {}, head)), make("tbody", {}, body));
}

export const unknown = () => make("span", { className: "quiet", title: "unknown" }, "?");

const WORDS = {
  bad: ["dead", "stopped", "cut off", "no majority", "no leader", "halted", "lags", "error", "left", "unreachable", "refused", "pending"],
  warn: ["suspect", "paused", "starting", "replaying", "draining", "decommissioning", "lacks a replica", "warning", "degraded", "unknown", "failed"],
  note: ["changes", "note", "not pending", "nothing pending"],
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
  for (const [unit, shift] of Object.entries({ TiB: 40, GiB: 30 })) if (bytes >= 2 ** shift) return `${(bytes / 2 ** shift).toFixed(1)} ${unit}`;
  for (const [unit, shift] of Object.entries({ MiB: 20, KiB: 10 })) if (bytes >= 2 ** shift) return `${Math.floor(bytes / 2 ** shift)} ${unit}`;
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
