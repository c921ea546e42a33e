// Deterministic replacements for the clock, random numbers and the console. Importing this module installs them, so document.js,
// which tests import too, must not depend on it.
//
// A program is initialized once, and every call starts from the resulting memory. Variables therefore need no reset between
// calls.

import { call } from "./current.js";
import { refuseLanguages } from "./languages.js";
import { mootPredicate, mootTruth } from "./truth.js";
import { bare, DICTIONARY, shown } from "./values.js";

/** What only reads has no time and no chance, so that its result lasts. */
function needsCommand(what) {
  if (call.request?.now !== undefined) return;
  const reason = call.request ? `what only reads has no ${what}: store it in a field` : `there is no ${what} yet: ask for it in a handler`;
  throw new Error(reason);
}

const uint = (value) => BigInt.asUintN(64, value);
const turned = (value, by) => uint(value << by) | (value >> (64n - by));
let state;
const seeds = (digits) => [0, 16, 32, 48].map((at) => BigInt("0x" + digits.slice(at, at + 16).match(/../g).reverse().join("")));

/** 64 random bits, as a BigInt: xoshiro256** (Blackman and Vigna), begun with the 32 bytes of the command. All guest libraries of
    Moot draw alike. */
function draw() {
  needsCommand("random numbers");
  state ??= seeds(call.request.random ?? globalThis.mootRead("", "random"));
  const drawn = uint(turned(uint(state[1] * 5n), 7n) * 9n), shifted = uint(state[1] << 17n);
  state[2] ^= state[0]; state[3] ^= state[1]; state[1] ^= state[2]; state[0] ^= state[3]; state[2] ^= shifted;
  state[3] = turned(state[3], 45n);
  return drawn;
}

/** A number from 0 to stop - 1, each equally likely. */
export function below(stop) {
  if (!Number.isSafeInteger(stop) || stop < 1) throw new RangeError(`${shown(stop)} is no whole number above 0`);
  const count = BigInt(stop), excess = 2n ** 64n % count;
  let drawn = draw();
  while (drawn < excess) drawn = draw();
  return Number(drawn % count);
}

/** The name of a row: 64 random bits in hexadecimal digits. */
export const newId = () => draw().toString(16).padStart(16, "0");

// With this accessor, `counts[word] = 1` would store nothing for the word "__proto__".
delete Object.prototype.__proto__;

Math.random = () => Number(draw() >> 11n) / 2 ** 53;

Object.assign(globalThis, { mootPredicate, mootTruth });

refuseLanguages(); // before Date is another class

globalThis.Date = class Date extends globalThis.Date {
  static now() {
    needsCommand("clock");
    return call.request.now;
  }

  constructor(...given) { super(...(given.length ? given : [Date.now()])); }
};

function log(...values) {
  if (call.request) call.log.push(values.map((value) => (typeof value === "string" ? value : shown(value))).join(" "));
}
globalThis.console = { log, info: log, warn: log, error: log, debug: log };

/** Copies values that documents have. */
globalThis.structuredClone = function clone(value) {
  if (Array.isArray(value)) return value.map((each) => clone(each));
  if (value instanceof Set) return new Set(value);
  if (value instanceof Map) return new Map(clone([...value]));
  if (value instanceof Date) return new Date(+value);
  if (Object(value) !== value) return value;
  const copy = Object.fromEntries(Object.entries(value).map(([name, each]) => [name, clone(each)]));
  return [null, DICTIONARY].includes(Object.getPrototypeOf(value)) ? bare(copy) : copy;
};

const INSTEAD = {
  fetch: "ctx.ask() asks a program outside",
  setTimeout: "ctx.after() calls an alarm",
  setInterval: "ctx.every() calls an alarm",
  localStorage: "the document has fields",
};
for (const [name, instead] of Object.entries(INSTEAD)) {
  const get = () => { throw new Error(`documents have no ${name}: ${instead}`); };
  Object.defineProperty(globalThis, name, { get, configurable: true });
}
