// The mutable `doc` that handlers receive. Fields and rows are loaded on first use. Their values are ordinary objects, and
// changes are detected after the handler returns by comparing each value with a copy.
//
// A handler may iterate over thousands of rows, so the work per row must stay small.

import { newId } from "./call.js";
import { nameOf, read, storedSize, withoutOthers } from "./reading.js";
import { splice } from "./splice.js";
import { copied, same, shown } from "./values.js";

/** What was used of the state, by field: a Place or a Table. */
const used = Object.create(null);

/** Whether an object may be in two places: the handler has stored one, or had one with others in it. */
let mayRepeat = false;

/** Where a value is: in a field, or in a row of a table.

    now: the value, undefined if there is none. before: a copy of what the document has here, if that was read. replaces: whether the
    document has a row here that was deleted. */
class Place {
  constructor(field, type, row) {
    this.field = field;
    this.type = type;
    this.row = row;
  }

  /** Take what the document has. */
  load(json) {
    if (json === undefined) return this;
    const now = (this.now = this.type.read(json));
    this.before = copied(this.type, now);
    mayRepeat ||= this.type.nests;
    return this;
  }

  /** Store a value. It is checked here too, so that an error names the author's line. */
  store(value) {
    this.type.write(value);
    mayRepeat ||= this.type.parts !== undefined;
    this.now = value;
  }

  /** The value as JSON, if it has changed. */
  changed() {
    if (this.now === undefined || (this.before !== undefined && same(this.type, this.now, this.before))) return undefined;
    try {
      return this.type.write(this.now);
    } catch (error) {
      error.message = `${this}: ${error.message}`;
      throw error;
    }
  }

  addChanges(patch) {
    const value = this.changed(), path = `/${this.field}`;
    if (value === undefined) return;
    const isEdit = this.type.spelt === "Text" && this.before !== undefined;
    patch.push(isEdit ? { op: "splice", path, ...splice(this.before, value) } : { op: "add", path, value });
  }

  forEach(visit) { visit(this); }

  toString() { return `doc.${this.field}${this.row === undefined ? "" : `.get(${shown(this.row)})`}`; }
}

/** A name as a part of a path. */
const step = (name) => (name.includes("~") || name.includes("/") ? name.replaceAll("~", "~0").replaceAll("/", "~1") : name);

class Table {
  #field;
  #type;
  /** By name, in their order. */
  #rows = new Map();
  #isWhole = false;
  /** The number of rows. It is maintained only once the handler has used `size`, because that can cost `put` a read. */
  #size;

  constructor(field, type) {
    this.#field = field;
    this.#type = type;
  }

  #row(key) {
    const name = nameOf(this.#type, key);
    if (name === "") this.#readAll(); // the host would take it for all rows
    let row = this.#rows.get(name);
    if (row === undefined) {
      row = new Place(this.#field, this.#type.row, name);
      if (!this.#isWhole) row.load(read(this.#field, name));
      this.#rows.set(name, row);
    }
    return row;
  }

  #readAll() {
    if (this.#isWhole) return;
    const known = this.#rows, all = read(this.#field), field = this.#field, type = this.#type.row, rows = new Map();
    for (const name in all) rows.set(name, (known.size > 0 && known.get(name)) || new Place(field, type, name).load(all[name]));
    known.forEach((row, name) => rows.set(name, row));
    this.#rows = rows;
    this.#isWhole = true;
  }

  /** What a function makes of each row. */
  #map(change) {
    const found = [];
    this.#readAll();
    this.#rows.forEach((row) => { if (row.now !== undefined) found.push(change(row)); });
    return found;
  }

  get(key) { return this.#row(key).now; }

  has(key) { return this.get(key) !== undefined; }

  put(value) {
    if (Object(value) === value) this.#type.row.complete(value);
    const { key } = this.#type, name = key === undefined ? newId() : nameOf(this.#type, value?.[key]);
    const row = this.#rows.get(name) ?? new Place(this.#field, this.#type.row, name), isNew = row.now === undefined;
    row.store(value);
    if (isNew && this.#size !== undefined && (this.#isWhole || this.#rows.has(name) || !this.#isStored(name))) this.#size++;
    if (isNew) this.#rows.delete(name); // it comes behind the others
    this.#rows.set(name, row);
    return key === undefined ? name : value[key];
  }

  delete(key) { return this.#remove(this.#row(key)); }

  #remove(row) {
    if (row.now === undefined) return false;
    row.replaces ||= row.before !== undefined || this.#isStored(row.row); // it was put without a look
    row.now = row.before = undefined;
    if (this.#size !== undefined) this.#size--;
    return true;
  }

  clear() { for (const row of this.#map((row) => row)) this.#remove(row); }

  get size() { return (this.#size ??= this.#isWhole ? this.#map(() => 1).length : this.#count()); }

  /** Counts the rows without reading those that the handler has not used. */
  #count() {
    let size = storedSize(this.#field);
    this.#rows.forEach((row, name) => {
      if (row.now === undefined) size -= row.replaces ? 1 : 0;
      else if (row.before === undefined && !row.replaces && !this.#isStored(name)) size++;
    });
    return size;
  }

  /** Whether the table had this row before the handler ran. For the host, "" means all rows. */
  #isStored(name) { return (name === "" ? read(this.#field)?.[name] : read(this.#field, name)) !== undefined; }

  entries() {
    const { key } = this.#type;
    return this.#map((row) => [key === undefined ? row.row : row.now[key], row.now]);
  }

  keys() { return this.entries().map(([key]) => key); }

  values() { return this.#map((row) => row.now); }

  [Symbol.iterator]() { return this.values().values(); }

  toJSON() { return Object.fromEntries(this.entries()); }

  forEach(visit) { this.#rows.forEach(visit); }

  addChanges(patch) {
    const { key } = this.#type;
    this.#rows.forEach((row, name) => {
      const value = row.changed();
      if (value === undefined && !row.replaces) return;
      const path = `/${this.#field}/${step(name)}`;
      if (row.replaces) patch.push({ op: "remove", path });
      if (value === undefined) return;
      if (key !== undefined && nameOf(this.#type, row.now[key]) !== name) {
        throw new TypeError(`${row} has another ${key} now: delete it, and put a new row`);
      }
      patch.push({ op: key !== undefined ? "put" : row.before === undefined ? "add" : "replace", path, value });
    });
  }
}

/** An object in two places would be two objects after the command, so it is an error. Only the end counts: a handler may store an object
    first, and remove it elsewhere afterwards. */
function checkPlaces() {
  const owners = new Map();
  for (const field in used) {
    used[field].forEach((place) => {
      if (place.now === undefined) return;
      place.type.parts?.(place.now, (part) => {
        const owner = owners.get(part);
        if (owner !== undefined) throw new TypeError(`${owner} and ${place} have the same object: store a copy, structuredClone(it)`);
        owners.set(part, place);
      });
    });
  }
}

/** What has changed, as a JSON Patch. */
export function changes() {
  const patch = [];
  for (const field in used) used[field].addChanges(patch);
  if (patch.length > 0 && mayRepeat) checkPlaces();
  return patch;
}

/** The part of `changes` so far that concerns these fields. */
export function changesOf(fields) {
  const patch = [];
  for (const field of fields) used[field]?.addChanges(patch);
  return patch;
}

/** Make `doc` for a document with these fields. */
export function documentOf(fields) {
  const doc = Object.create(withoutOthers);
  for (const [name, type] of Object.entries(fields)) {
    const isTable = type.kind === "table";
    Object.defineProperty(doc, name, {
      enumerable: true,
      get() {
        if (isTable) return (used[name] ??= new Table(name, type));
        const place = (used[name] ??= new Place(name, type).load(read(name)));
        if (place.now === undefined) throw new TypeError(`${place} has no value yet`);
        return place.now;
      },
      set(value) {
        if (isTable) throw new TypeError(`${name} is a table: use doc.${name}.put()`);
        (used[name] ??= new Place(name, type)).store(value);
      },
    });
  }
  return doc;
}
