// A small host for built documents: it calls the program as a node does, in a memory that is new each time, and applies its patches.
// It checks no types and asks no policies: tests/typescript/test_simulated.py has the real one.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import vm from "node:vm";

const NOW = Date.parse("2030-01-01T12:00:00Z");
const RANDOM = "0123456789abcdef".repeat(4);

export class Host {
  state = {};
  now = NOW;
  /** What the last call has read: fields, or rows such as `bids/ann@acme`. */
  reads = [];
  #program;

  constructor(folder) {
    this.manifest = JSON.parse(readFileSync(join(folder, "document.json"), "utf8"));
    this.#program = new vm.Script(readFileSync(join(folder, this.manifest.module), "utf8"), { filename: this.manifest.module });
    for (const [name, field] of Object.entries(this.manifest.fields)) {
      if (field.type.startsWith("Table[")) this.state[name] = {};
      else if (field.default !== undefined) this.state[name] = field.default;
    }
  }

  /** Call a part that writes. Returns the whole answer. */
  write(kind, name, args = {}, who = "ann@acme", more = {}) {
    const answer = this.#call({ do: kind, name, args: this.#whole(kind, name, args), who, now: this.now, ...more });
    for (const operation of answer.patch ?? []) this.#apply(operation);
    return answer;
  }

  /** Send a message. Returns its result, or throws what the program says instead. */
  send(name, args, who) {
    const answer = this.write("message", name, args, who);
    if (!("ok" in answer)) throw new Error(answer.refused?.name ?? answer.failed);
    return answer.ok;
  }

  read(kind, name, args = {}, who = "ann@acme", more = {}) {
    return this.#call({ do: kind, name, args: this.#whole(kind, name, args), who, ...more });
  }

  #whole(kind, name, args) {
    const declared = (this.manifest[`${kind}s`]?.[name] ?? this.manifest[kind])?.args ?? {};
    const defaults = Object.entries(declared).filter(([, type]) => type.default !== undefined).map(([arg, type]) => [arg, type.default]);
    return { ...Object.fromEntries(defaults), ...args };
  }

  #call(request) {
    this.reads = [];
    const mootRead = (field, key) => {
      if (field === "" && key === "random") return RANDOM;
      if (field === "#") return String(Object.keys(this.state[key]).length);
      this.reads.push(key ? `${field}/${key}` : field);
      return JSON.stringify(key ? this.state[field]?.[key] : this.state[field]) ?? "";
    };
    const handle = this.#program.runInContext(vm.createContext({ mootRead }));
    return JSON.parse(handle(JSON.stringify(request)));
  }

  #apply({ op, path, value }) {
    const [field, row] = path.slice(1).split("/").map((step) => step.replaceAll("~1", "/").replaceAll("~0", "~"));
    const holder = row === undefined ? this.state : this.state[field], name = row ?? field;
    if (row !== undefined && op !== "put" && Object.hasOwn(holder, name) !== (op !== "add")) throw new Error(`it cannot ${op} ${path}`);
    if (op === "remove") delete holder[name];
    else holder[name] = value;
  }
}
