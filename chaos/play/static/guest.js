// Who this window is, its connection with the cluster, and what several parts of the page need.

import { connect } from "/-/moot.js";

const NAMES = ["Otter", "Heron", "Badger", "Wren", "Lynx", "Hare", "Newt", "Marten", "Finch", "Beaver", "Stoat", "Plover", "Dormouse", "Swift", "Vole", "Osprey"];
const kept = globalThis.sessionStorage; // so two windows are two guests, and one that is loaded again is the same

const secret = kept.secret ??= Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
const token = () => `${location.hash.slice(1)}.${secret}.${encodeURIComponent(kept.name)}`;

export const isKnown = () => Boolean(kept.name);
export const suggested = () => kept.name ?? NAMES[Math.floor(Math.random() * NAMES.length)];

/** Comes in under a name. */
export function enter(name) {
  kept.name = name;
  return connect({ token });
}

/** Calls the API of `moot play`, with a POST if there is a body. */
export async function ask(path, body, signal) {
  const headers = { "content-type": "application/json", authorization: `Bearer ${token()}` };
  const request = body ? { method: "POST", headers, body: JSON.stringify(body), signal } : { signal };
  const answer = await fetch(path, request).catch(() => {
    throw new Error("moot play does not respond.");
  });
  const told = await answer.json();
  if (!answer.ok) throw new Error(told.error.message);
  return told;
}

/** The name that a guest chose. The house has no mark. */
export const nameOf = (principal) => principal.slice(0, principal.search(/~[0-9a-f]+@|@play/));
export const isHouse = (principal) => !/~[0-9a-f]+@play/.test(principal);

/** A colour for each guest, the same on all pages. */
export function paint(target, principal) {
  let mixed = 0x811c9dc5; // FNV-1a
  for (const letter of principal) mixed = Math.imul(mixed ^ letter.codePointAt(0), 0x01000193);
  target.style.setProperty("--hue", ((mixed >>> 8) % 12) * 30);
  return target;
}

export const find = (selector) => document.querySelector(selector);

/** @type {(name: string, properties?: Record<string, any>) => any} */
export function element(name, { children = [], ...properties } = {}) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

let hiding;
/** Shows everybody's news for a moment. */
export function tell(text) {
  const news = find("#news");
  news.textContent = text;
  news.classList.add("shown");
  clearTimeout(hiding);
  hiding = setTimeout(() => news.classList.remove("shown"), 7000);
}
