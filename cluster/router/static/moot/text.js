// The local state of a collaboratively edited text, equivalent to the state machine in cluster/client/local_text.py.
//
//     local text = the document's text at index `base` + the edit in flight + the queued edits
//
// Offsets count code points, as in the document. A splice is [at, remove, insert].

import { isPair, spliced } from "./patch.js";

const TYPED_MAX = 256; // splices in one edit
const SEARCHED_MAX = 256; // the longest step of the document in which the own edit is searched

/** How many code points a string has. */
export const points = (text) => text.replace(/[\ud800-\udbff][\udc00-\udfff]/g, " ").length;

export function applied(text, splices) {
  return splices.reduce((before, [at, remove, insert]) => spliced(before, at, remove, insert), text);
}

/** What makes `after` of `before`, of whole characters: { at, remove, insert } in UTF-16. Nothing if they are equal. */
export function changeOf(before, after) {
  if (before === after) return undefined;
  const shorter = Math.min(before.length, after.length);
  let head = 0;
  while (head < shorter && before[head] === after[head]) head++;
  if (isPair(before, head) || isPair(after, head)) head--;
  let tail = 0;
  while (tail < shorter - head && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  if (isPair(before, before.length - tail) || isPair(after, after.length - tail)) tail--;
  return { at: head, remove: before.length - tail - head, insert: after.slice(head, after.length - tail) };
}

/** A change in UTF-16 as a splice of the text. */
export const spliceOf = (text, { at, remove, insert }) => [points(text.slice(0, at)), points(text.slice(at, at + remove)), insert];

/** What makes `after` of `before`, as splices: one or none. */
export function difference(before, after) {
  const change = changeOf(before, after);
  return change ? [spliceOf(before, change)] : [];
}

/**
 * An edit that is being transformed against concurrent splices: its insertion point and the ranges that it removes. See
 * documents/state/splices.py.
 */
class Edit {
  constructor([at, removed]) {
    this.point = at;
    this.ranges = removed ? [[at, at + removed]] : [];
  }

  /** Over a splice that came before it: an insertion at the same place goes after it. */
  over(splice) {
    this.move(splice, splice[0] <= this.point);
  }

  /** Over a splice that comes after it in the document: an insertion at the same place stays in front. */
  under(splice) {
    this.move(splice, splice[0] < this.point);
  }

  move([at, removed, inserted], touches) {
    if (touches && this.point <= at + removed) this.point = at + inserted;
    else if (this.point > at) this.point += inserted - removed;
    const end = at + removed;
    const shift = inserted - removed;
    const carried = [];
    const extend = (start, stop) => {
      if (carried.length && carried.at(-1)[1] === start) carried.at(-1)[1] = stop;
      else carried.push([start, stop]);
    };
    for (const [start, stop] of this.ranges) {
      if (start < at) extend(start, Math.min(stop, at));
      if (stop > end) extend(Math.max(start, end) + shift, stop + shift);
    }
    this.ranges = carried;
  }

  /** What to apply, in this order: [at, how many to remove, whether the text is inserted here]. */
  splices() {
    const steps = this.ranges.map(([start, stop]) => [start, stop - start, start === this.point]).reverse();
    if (!steps.length || !steps.at(-1)[2]) steps.push([this.point, 0, true]);
    return steps;
  }
}

/** Carries own splices over those of others, which come first in the document, and those of others over the own. */
export function carry(own, others) {
  if (!own.length || !others.length) return [own, others];
  const inserting = others.map(([, , insert]) => insert).filter(Boolean);
  let shapes = others.map(([at, remove, insert]) => [at, remove, points(insert)]);
  const carried = [];
  for (const [at, remove, insert] of own) {
    const edit = new Edit([at, remove]);
    const size = points(insert);
    const after = [];
    for (const other of shapes) {
      const moved = new Edit(other);
      for (const [place, removed, inserts] of edit.splices()) moved.under([place, removed, inserts ? size : 0]);
      for (const [place, removed, inserts] of moved.splices()) after.push([place, removed, inserts ? other[2] : 0]);
      edit.over(other);
    }
    for (const [place, removed, inserts] of edit.splices())
      if (removed || (inserts && insert)) carried.push([place, removed, inserts ? insert : ""]);
    shapes = after.filter(([, removed, inserted]) => removed || inserted);
  }
  return [carried, shapes.map(([at, removed, inserted]) => [at, removed, inserted ? inserting.shift() : ""])];
}

/** The splices before and after the own edit in a step of the document; nothing if it is not found. */
function parted(own, splices) {
  for (let start = 0; start <= splices.length && splices.length <= SEARCHED_MAX; start++) {
    const before = splices.slice(0, start);
    const [carried] = carry(own, before);
    const end = start + carried.length;
    if (JSON.stringify(splices.slice(start, end)) === JSON.stringify(carried)) return [before, splices.slice(end)];
  }
  return undefined;
}

export class LocalText {
  /** text: the document's at the index `base`. */
  constructor(text, base) {
    this.text = this.document = text;
    this.base = base;
    this.inFlight = false;
    this.sent = [];
    this.waiting = [];
    this.earliestBase = 0;
    this.arrived = [];
  }

  /** Whether the document has everything that was typed here. */
  get settled() {
    return !this.inFlight && !this.waiting.length;
  }

  splice(at, remove, insert) {
    if (!remove && !insert) return;
    this.text = spliced(this.text, at, remove, insert);
    const last = this.waiting.at(-1);
    if (last && !remove && last[0] + points(last[2]) === at) last[2] += insert;
    else this.waiting.push([at, remove, insert]);
  }

  /** The splices to send now, as one edit of the text at `base`. One of `answered` and `refused` has to follow. */
  take() {
    if (this.inFlight || !this.waiting.length || this.base < this.earliestBase) return [];
    this.inFlight = true;
    this.sent = this.waiting.splice(0, TYPED_MAX);
    return this.sent;
  }

  /** The document has applied the edit under way at this index. Returns the same as `changed`. */
  answered(index) {
    this.answeredAt = index;
    return this.takeIn();
  }

  /** Its base was too old. It waits until the text has the document's state at `earliestBase`. Returns the same as `changed`. */
  refused(earliestBase) {
    this.earliestBase = earliestBase;
    this.waiting = [...this.sent, ...this.waiting];
    this.sent = [];
    this.inFlight = false;
    return this.takeIn();
  }

  /** Takes the document's text at `index`, and the splices that led there, if they are known. Returns the changes of the own text. */
  changed(index, text, splices) {
    this.arrived.push([index, text, splices]);
    return this.takeIn();
  }

  takeIn() {
    const moved = [];
    while (this.arrived.length && (!this.inFlight || this.answeredAt !== undefined)) {
      const [index, text, splices] = this.arrived.shift();
      if (index >= this.answeredAt) {
        moved.push(...this.withOwn(text, splices));
        this.answeredAt = undefined;
        this.sent = [];
        this.inFlight = false;
      } else {
        moved.push(...this.ofOthers(splices ?? difference(this.document, text)));
      }
      this.document = text;
      this.base = index;
    }
    return moved;
  }

  ofOthers(others) {
    [this.sent, others] = carry(this.sent, others);
    return this.beforeWaiting(others);
  }

  /** A step of the document that has the edit under way. If that is not found in it, the whole difference is of others. */
  withOwn(text, splices) {
    const found = splices && parted(this.sent, splices);
    if (!found) return this.beforeWaiting(difference(applied(this.document, this.sent), text));
    const [before, after] = found;
    return this.beforeWaiting([...carry(this.sent, before)[1], ...after]);
  }

  beforeWaiting(others) {
    [this.waiting, others] = carry(this.waiting, others);
    this.text = applied(this.text, others);
    return others;
  }
}
