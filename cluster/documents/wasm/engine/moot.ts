/* Moot documents in AssemblyScript: keep this file beside yours. docs/authoring/wasm.md explains the rest.

   Each call has a fresh memory: nothing is freed, and globals begin anew. Yours exports two functions:

       import { Call, json } from "./moot";
       export { cabi_realloc } from "./moot";

       export function handle(at: usize, length: i32): usize {
         const call = new Call(at, length);
         if (call.is("message", "bid")) {                     // which handler is meant
           if (call.get("state.closed").truth) return call.refuse("Closed");
           const cents = call.get("args.cents").integer;      // a part of the request; also text, float, entries()
           call.add("/bids/" + step(call.who), `{"cents": ${json(cents)}}`);
           call.effect(`{"do": "after", "ms": 60000, "call": "close"}`);
           return call.answer(json(cents));
         }
         return call.answer();
       }

   Values that are written are JSON: json() makes it of numbers, booleans and strings. step() makes a name a part of a path.
*/

/** One value of the request. It is a place in its text, because memory only grows and the state can be large. */
export class Json {
  constructor(private source: string, private from: i32, private to: i32) {}

  /** As it stands there; empty if there is none. */
  get raw(): string { return this.source.substring(this.from, this.to); }

  /** Whether it is there, and not null. */
  get there(): bool { return this.from < this.to && !this.begins("n"); }

  get truth(): bool { return this.begins("t"); }

  /** A number, also one that is sent as a string because it is large. */
  get integer(): i64 { return I64.parseInt(this.text, 10); }

  get float(): f64 { return F64.parseFloat(this.text); }

  /** The text of a string, without its escapes. Anything else is itself. */
  get text(): string {
    if (!this.begins('"')) return this.raw;
    const raw = this.source.substring(this.from + 1, this.to - 1), parts: string[] = [];
    let from = 0;
    for (let at = raw.indexOf("\\"); at >= 0; at = raw.indexOf("\\", from)) {
      const letter = raw.charAt(at + 1), known = "bfnrt".indexOf(letter);
      parts.push(raw.substring(from, at));
      from = at + 2;
      if (letter == "u") {
        parts.push(String.fromCharCode(<i32>I32.parseInt(raw.substr(from, 4), 16)));
        from += 4;
      } else parts.push(known < 0 ? letter : "\b\f\n\r\t".charAt(known));
    }
    parts.push(raw.substring(from));
    return parts.join("");
  }

  /** A member of an object. */
  get(name: string): Json {
    const source = this.source;
    for (let at = this.from + 1; this.begins("{") && at < this.to - 1; at++) {
      const colon = after(source, at), end = after(source, colon + 1);
      if (new Json(source, at, colon).says(name)) return new Json(source, colon + 1, end);
      at = end;
    }
    return new Json("", 0, 0);
  }

  /** All members of an object, or items of an array. */
  entries(): Entry[] {
    const source = this.source, found: Entry[] = [], named = this.begins("{");
    for (let at = this.from + 1; (named || this.begins("[")) && at < this.to - 1; at++) {
      const colon = named ? after(source, at) : at - 1, end = after(source, colon + 1);
      found.push(new Entry(named ? new Json(source, at, colon).text : "", new Json(source, colon + 1, end)));
      at = end;
    }
    return found;
  }

  private begins(letter: string): bool {
    return this.from < this.to && this.source.charCodeAt(this.from) == letter.charCodeAt(0);
  }

  /** Whether this is a string with that text. Most have no escapes, and are compared where they are. */
  private says(text: string): bool {
    for (let i = 0; i < text.length; i++) {
      const code = this.source.charCodeAt(this.from + 1 + i);
      if (code == 0x5c) return this.text == text;
      if (code != text.charCodeAt(i)) return false;
    }
    return this.to - this.from == text.length + 2;
  }
}

export class Entry {
  constructor(readonly name: string, readonly value: Json) {}
}

/** Where the value ends that begins there. The host sends compact JSON that is valid, so nothing is checked. */
function after(source: string, at: i32): i32 {
  for (let depth = 0, quoted = false; at < source.length; at++) {
    const code = source.charCodeAt(at);
    if (quoted) {
      if (code == 0x5c) at++; // a backslash
      else if (code == 0x22) quoted = false;
    } else if (code == 0x22) quoted = true;
    else if (code == 0x7b || code == 0x5b) depth++; // { [
    else if (depth == 0 && (code == 0x2c || code == 0x3a || code == 0x7d || code == 0x5d)) return at; // , : } ]
    else if (code == 0x7d || code == 0x5d) depth--;
  }
  return at;
}

/** A number, a boolean or a string as JSON. */
export function json<T>(value: T): string {
  if (!isString<T>()) return value.toString();
  const text = changetype<string>(value), parts = ['"'];
  let from = 0;
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at);
    if (code >= 32 && code != 0x22 && code != 0x5c) continue;
    parts.push(text.substring(from, at));
    parts.push(code < 32 ? "\\u" + code.toString(16).padStart(4, "0") : "\\" + text.charAt(at));
    from = at + 1;
  }
  parts.push(text.substring(from));
  parts.push('"');
  return parts.join("");
}

/** A name as a part of a path. */
export function step(name: string): string {
  return name.replaceAll("~", "~0").replaceAll("/", "~1");
}

/** One call of the document: what it is given, and what it does. */
export class Call {
  private request: Json;
  private patch: string[] = [];
  private effects: string[] = [];
  private log: string[] = [];
  private random: StaticArray<u64> = new StaticArray<u64>(4);

  constructor(at: usize, length: i32) {
    const text = String.UTF8.decodeUnsafe(at, length);
    this.request = new Json(text, 0, text.length);
  }

  /** Whether this handler of document.json is called. */
  is(what: string, name: string = ""): bool {
    return this.get("do").text == what && this.get("name").text == name;
  }

  /** A part of the request, such as args.cents. */
  get(names: string): Json {
    const parts = names.split(".");
    let found = this.request;
    for (let i = 0; i < parts.length; i++) found = found.get(parts[i]);
    return found;
  }

  /** Who sent the message, or looks at the view. */
  get who(): string { return this.get("who").text; }

  add(path: string, value: string): void { this.patch.push(`{"op":"add","path":${json(path)},"value":${value}}`); }

  replace(path: string, value: string): void { this.patch.push(`{"op":"replace","path":${json(path)},"value":${value}}`); }

  remove(path: string): void { this.patch.push(`{"op":"remove","path":${json(path)}}`); }

  effect(value: string): void { this.effects.push(value); }

  /** Write a line to the document's log. */
  note(line: string): void { this.log.push(json(line)); }

  /** End the call with a result. */
  answer(value: string = "null"): usize {
    return told(`{"ok":${value},"patch":[${this.patch.join()}],"effects":[${this.effects.join()}],"log":[${this.log.join()}]}`);
  }

  /** End the call with a refusal of document.json. Nothing is changed. */
  refuse(name: string): usize { return told(`{"refused":{"name":${json(name)}}}`); }

  /** A random number from 0 to stop - 1, each equally likely. */
  below(stop: i64): i64 {
    const count = <u64>stop, excess = (0 - count) % count;
    let drawn = this.draw();
    while (drawn < excess) drawn = this.draw();
    return <i64>(drawn % count);
  }

  /* xoshiro256** (Blackman and Vigna), begun with the 32 bytes of the request. All guest libraries draw alike. */
  private draw(): u64 {
    const s = this.random;
    if (!(s[0] | s[1] | s[2] | s[3])) {
      const digits = this.get("random").text;
      for (let i = 0; i < 32; i++) s[i / 8] |= <u64>I32.parseInt(digits.substr(2 * i, 2), 16) << (8 * (i % 8));
    }
    const drawn = rotl<u64>(s[1] * 5, 7) * 9, shifted = s[1] << 17;
    s[2] ^= s[0]; s[3] ^= s[1]; s[1] ^= s[2]; s[0] ^= s[3]; s[2] ^= shifted; s[3] = rotl<u64>(s[3], 45);
    return drawn;
  }
}

/** The address of two numbers: where the answer is, and its length. */
function told(answer: string): usize {
  const bytes = String.UTF8.encode(answer), pair = heap.alloc(8);
  store<u32>(pair, changetype<usize>(bytes));
  store<u32>(pair, bytes.byteLength, 4);
  return pair;
}

/** The host asks for room for the request. */
export function cabi_realloc(old: usize, oldSize: usize, align: usize, size: usize): usize { return heap.alloc(size); }
