// Applies deltas to views. A delta is a JSON Patch (RFC 6902) with an additional "splice" operation for text, whose offsets count
// code points. An added member is placed last, unless the operation specifies the `order` of all members.

/** Whether a place is within a character that JavaScript counts as two. */
export const isPair = (text, at) => text.codePointAt(at - 1) > 0xffff;

/** Where `points` code points after `from` are in a string: UTF-16 units, as JavaScript counts. */
export function unitsAfter(text, from, points) {
  let at = from;
  for (; points > 0 && at < text.length; points--) at += isPair(text, at + 1) ? 2 : 1;
  if (points > 0) throw new RangeError("invalid offset");
  return at;
}

/** The text after one splice: `remove` code points at `at` are replaced by `insert`. */
export function spliced(text, at, remove, insert) {
  const start = unitsAfter(text, 0, at);
  return text.slice(0, start) + insert + text.slice(unitsAfter(text, start, remove));
}

/** Shows the rows of each window in the order that it tells. An object would put names that are whole numbers first, by their size. */
export function inOrder(view) {
  for (const window of Object.values(view)) {
    // An author's data may have `rows` and `order` too. A window also has a `total`, and its order names exactly its rows.
    const { rows, total, order } = window ?? {};
    if (typeof total !== "number" || Object(rows) !== rows || Array.isArray(rows) || !Array.isArray(order)) continue;
    const names = Object.keys(rows);
    if (JSON.stringify(names) === JSON.stringify(order)) continue;
    if (names.length === order.length && names.every((name) => order.includes(name))) window.rows = new Proxy(rows, { ownKeys: () => order });
  }
  return view;
}

/** The view after a patch. The given view is not changed, and parts that the patch does not reach are shared with it. */
export function applyPatch(view, patch) {
  const holder = { "": view };
  const owned = new Set([holder]);
  for (const operation of patch) {
    const steps = operation.path.split("/").map((step) => step.replace(/~1/g, "/").replace(/~0/g, "~"));
    const last = steps.pop();
    let parent = holder;
    for (const step of steps) {
      let child = member(parent, step);
      if (!owned.has(child)) {
        child = Array.isArray(child) ? child.slice() : { ...child };
        owned.add(child);
        parent[step] = child;
      }
      parent = child;
    }
    change(parent, last, operation);
  }
  return holder[""];
}

function change(parent, name, { op, value, order = [], at, delete: remove, insert }) {
  if (op === "add") {
    if (!Array.isArray(parent)) {
      own(parent, name, value);
      for (const each of order) {
        const held = parent[each];
        delete parent[each];
        own(parent, each, held);
      }
    } else if (name === "-") {
      parent.push(value);
    } else if (name <= parent.length) {
      parent.splice(name, 0, value);
    } else {
      throw new RangeError(`invalid path ${name}`);
    }
    return;
  }
  const before = member(parent, name);
  if (op === "replace") own(parent, name, value);
  else if (op === "splice") own(parent, name, spliced(before, at, remove, insert));
  else if (op !== "remove") throw new TypeError(`invalid op ${op}`);
  else if (Array.isArray(parent)) parent.splice(name, 1);
  else delete parent[name];
}

function member(parent, name) {
  if (Object(parent) !== parent || !Object.hasOwn(parent, name)) throw new RangeError(`invalid path ${name}`);
  return parent[name];
}

/** Sets a member also if it is called __proto__. */
function own(parent, name, value) {
  Object.defineProperties(parent, Object.getOwnPropertyDescriptors({ [name]: value }));
}
