/* The library for Moot documents in JavaScript. Keep this file next to your source file. See docs/authoring/wasm.md.

   Each call starts with fresh memory, so variables do not persist between calls. Your file exports one function:

       import { document, step } from "./moot.js";

       export const handle = document((call) => {
         const { args, state, who } = call;                   // the decoded request
         if (call.is("message", "bid")) {                     // select the handler
           if (state.closed) return call.refuse("Closed");
           call.add("/bids/" + step(who), { cents: args.cents });
           call.effect({ do: "after", ms: 60000, call: "close" });
           return args.cents;                                 // the result
         }
       });

   step() escapes a name for use in a path. console.log() writes to the document's log. In handlers that write, the clock returns
   the command's time, and Math.random() is the same on all nodes. There are no timers, no network and no `await`.
*/

/** The call that runs. */
let running;

/** Make the function that documents call from one that is given a Call, and returns a result. */
export function document(run) {
  return (request) => {
    running = new Call(request);
    try {
      const ok = run(running) ?? null;
      if (typeof ok?.then === "function") throw new TypeError("a handler answers at once, so it cannot be async");
      return running.told(ok);
    } catch (error) {
      return JSON.stringify({ failed: `${error}\n${error?.stack ?? ""}`.trimEnd(), log: running.log });
    }
  };
}

/** A name as a part of a path. */
export const step = (name) => String(name).replaceAll("~", "~0").replaceAll("/", "~1");

/** One call of the document: what it is given, and what it does. It has the members of the request: args, state, who, now, ids
    and so on. Integers beyond 2 ** 53 are strings: BigInt() reads them, and BigInts are written like them. */
export class Call {
  #patch = [];
  #effects = [];
  #refused;
  #random;
  log = [];

  constructor(request) { Object.assign(this, JSON.parse(request)); }

  /** Whether this handler of document.json is called. */
  is(what, name = "") { return this.do === what && this.name === name; }

  add(path, value) { this.#patch.push({ op: "add", path, value }); }

  replace(path, value) { this.#patch.push({ op: "replace", path, value }); }

  remove(path) { this.#patch.push({ op: "remove", path }); }

  effect(value) { this.#effects.push(value); }

  /** Write a line to the document's log. */
  note(line) { this.log.push(String(line)); }

  /** Refuse with a refusal of document.json. Return at once then. Nothing is changed. */
  refuse(name, ...values) { this.#refused = { name, arguments: values }; }

  /** A random number from 0 to stop - 1, each equally likely. */
  below(stop) {
    const count = BigInt(stop), excess = 2n ** 64n % count;
    let drawn = this.draw();
    while (drawn < excess) drawn = this.draw();
    return Number(drawn % count);
  }

  /** 64 random bits, as a BigInt: xoshiro256** (Blackman and Vigna), begun with the 32 bytes of the request. All guest libraries
      draw alike. */
  draw() {
    const s = (this.#random ??= seeded(this.random)), drawn = uint(turned(uint(s[1] * 5n), 7n) * 9n), shifted = uint(s[1] << 17n);
    s[2] ^= s[0]; s[3] ^= s[1]; s[1] ^= s[2]; s[0] ^= s[3]; s[2] ^= shifted; s[3] = turned(s[3], 45n);
    return drawn;
  }

  /** The answer, as the host reads it. */
  told(ok) {
    if (this.#refused) return JSON.stringify({ refused: this.#refused, log: this.log });
    return JSON.stringify({ ok, patch: this.#patch, effects: this.#effects, log: this.log });
  }
}

const uint = (value) => BigInt.asUintN(64, value);

const turned = (value, by) => uint(value << by) | (value >> (64n - by));

/** Four numbers of 64 bits from 32 bytes in hexadecimal digits, the lowest byte first. */
function seeded(digits) {
  if (!digits) throw new Error("what only reads has no random numbers");
  return [0, 16, 32, 48].map((at) => BigInt("0x" + digits.slice(at, at + 16).match(/../g).reverse().join("")));
}

/* What JavaScript has for these would ask the machine, and that ends the call. */

Math.random = () => Number(running.draw() >> 11n) / 2 ** 53;

BigInt.prototype.toJSON = function () { return this.toString(); };

globalThis.Date = class extends Date {
  static now() {
    if (running?.now === undefined) throw new Error("what only reads has no clock");
    return running.now;
  }

  constructor(...given) { super(...(given.length ? given : [new.target.now()])); }
};

globalThis.console = Object.fromEntries(["log", "info", "warn", "error", "debug"].map((name) => [name, (...values) =>
  running.note(values.map((value) => (typeof value === "string" ? value : JSON.stringify(value) ?? String(value))).join(" "))]));
