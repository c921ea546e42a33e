// References to other documents: links to their exports, their policies, and declarations of their parts when their module cannot be
// imported.

import { checked } from "./options.js";
import { read } from "./reading.js";
import { declared, list, maybe, str } from "./values.js";

/** Of one link. The host has the same limit, and follows nothing beyond it. */
const KEYS_MAX = 256;

/** Space and name of the messages, exports and policies of other documents. handle.js adds those of imported files. */
export const elsewhere = new Map();

export function space(space) {
  const document = { space };
  const named = (name, part) => {
    elsewhere.set(part, { space, name });
    return declared(Object.assign(part, { document }));
  };
  return {
    export: (name, returns) => named(name, { kind: "export", returns }),
    policy: (name) => named(name, { kind: "policy" }),
    message: (name, of) => named(name, { args: {}, ...checked("space().message", of), kind: "message" }),
  };
}

/** Returns a role: the function that stands for another document's policy. handle.js sets `exportedAs`. */
export function policyOf(source, options) {
  if (source?.kind !== "policy") {
    throw new TypeError("policyOf() takes an exported policy() of a document, or space().policy(). It cannot take another policyOf()");
  }
  const { key } = checked("policyOf", options) ?? {};
  if (typeof key !== "string") throw new TypeError('policyOf() needs the name of a field with a key: { key: "org" }');
  const role = (doc, who) => {
    if (role.exportedAs === undefined) throw new TypeError("a document can call only the policyOf() that it exports");
    return read(role.exportedAs, JSON.stringify([who, doc[key]]));
  };
  return declared(Object.assign(role, { kind: "role", source, key }));
}

/** What a link has beside that which its author gives. handle.js gives it its name. */
export function linkTo(source, keysIn, many) {
  if (source?.kind !== "export") {
    throw new TypeError("a link begins with an export of a document. Of two files that import each other, one names it by space()");
  }
  const keys = (doc) => {
    if (!many) return keysIn(doc);
    const found = keysIn(doc);
    if (typeof found === "string") throw new TypeError("`keys` gives several keys, such as an array: for one document use link()");
    const all = Array.from(found);
    if (all.length > KEYS_MAX) throw new RangeError(`a link has at most ${KEYS_MAX} keys, not ${all.length}`);
    return all;
  };
  return {
    source,
    many,
    /** What nodes call to know which documents are meant. */
    meant: { kind: "keys", args: {}, returns: many ? list(str) : maybe(str), run: keys },
    of(doc) {
      const arrived = (key) => {
        const json = key ? read(this.name, key) : undefined;
        return json === undefined ? null : source.returns.read(json);
      };
      return many ? new Map(keys(doc).map((key) => [key, arrived(key)])) : arrived(keys(doc));
    },
  };
}
