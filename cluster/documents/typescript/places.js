// Maps declarations and errors to lines in the author's source, using the program's source map and the declarations' stack
// traces.

import { existsSync, readFileSync } from "node:fs";
import { SourceMap } from "node:module";
import { join, relative } from "node:path";

import { encoded } from "./mappings.js";

const LIBRARY = `${import.meta.dirname}/..`;

/** Where an object or JSON has a member, in a text from a place on. */
const memberAt = (text, name, from) => {
  const pattern = new RegExp(`(?<![\\w$.])"?${name.replace(/[^\w]/g, "\\$&")}"?\\s*[:,(}]`, "g");
  pattern.lastIndex = from;
  return pattern.exec(text)?.index;
};
const lineAt = (text, index) => text.slice(0, index).split("\n").length;
const lineStart = (text, line) => text.split("\n", line - 1).join("\n").length;

export class Places {
  #parts = new Map();
  #target;
  #program;
  #map;
  #ignored;
  #authors;

  /** target: the folder with the program. map: its source map, which from now on says which sources are the library's. */
  constructor(target, program, map) {
    map.ignoreList = [...map.sources.keys()].filter((at) => !relative(LIBRARY, join(target, map.sources[at])).startsWith(".."));
    this.#target = target;
    this.#program = program;
    this.#map = new SourceMap(map);
    this.#ignored = new Set(map.ignoreList.map((at) => map.sources[at]));
    // A package's own source map may name files that it does not ship.
    const isAuthors = (source) => !this.#ignored.has(source) && !/(^|\/)node_modules\//.test(source) && existsSync(join(target, source));
    this.#authors = new Set(map.sources.filter(isAuthors));
  }

  /** The place of a position in the program, or undefined if it is the code of the library or of an installed package. */
  inAuthorsCode({ line, column }) {
    const { generatedLine, originalSource, originalLine } = this.#map.findEntry(line - 1, column);
    return generatedLine === line - 1 && this.#authors.has(originalSource) ? { source: originalSource, line: originalLine + 1 } : undefined;
  }

  /** Note a part when it is declared. */
  note(part, stack) { this.#parts.set(part, this.inStack(stack)); }

  parts() { return this.#parts.keys(); }

  /** The path of the file that declares a part. */
  file(part) { return join(this.#target, this.#parts.get(part).source); }

  /** Where a part is declared, such as `tally.ts:12`. */
  of(part) { return this.shown(this.#parts.get(part)); }

  /** Where something was thrown. */
  thrown(error) { return this.shown(this.inStack(String(error?.stack))); }

  /** A place as text. */
  shown(place) { return place && `${relative(join(this.#target, ".."), join(this.#target, place.source))}:${place.line}`; }

  /** The first place in a trace that is the author's. */
  inStack(stack) {
    for (const [, line, column = "1"] of stack.matchAll(new RegExp(`${this.#program}:(\\d+)(?::(\\d+))?`, "g"))) {
      const { originalSource, originalLine } = this.#map.findEntry(line - 1, column - 1);
      if (originalSource !== undefined && !this.#ignored.has(originalSource)) return { source: originalSource, line: originalLine + 1 };
    }
    return undefined;
  }

  /** The source map of the manifest. parts: what its members come from, by their path. */
  mapOf(manifest, parts) {
    const sources = [], places = new Map();
    for (const [path, part] of parts) {
      const place = this.#parts.get(part);
      if (place === undefined) continue;
      const names = path.split("."), at = names.reduce((from, name) => (name ? memberAt(manifest, name, from) : from), 0);
      if (!sources.includes(place.source)) sources.push(place.source);
      const line = part.kind === "document" && path ? this.#lineWithin(place, names.at(-1)) : place.line;
      places.set(lineAt(manifest, at), { source: sources.indexOf(place.source), line });
    }
    let before = { source: 0, line: 1 };
    const mappings = manifest.split("\n").map((_, index) => {
      const place = places.get(index + 1);
      if (place === undefined) return "";
      const segment = [0, place.source - before.source, place.line - before.line, 0].map(encoded).join("");
      before = place;
      return segment;
    });
    return { version: 3, sources, names: [], mappings: mappings.join(";") };
  }

  /** The line of a member of document(), or else that of the call. */
  #lineWithin({ source, line }, name) {
    const text = readFileSync(join(this.#target, source), "utf8"), at = memberAt(text, name, lineStart(text, line));
    return at === undefined ? line : lineAt(text, at);
  }
}
