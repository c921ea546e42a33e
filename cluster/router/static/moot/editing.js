// Collaborative editing of a text field: sends local edits, applies remote edits, and binds a <textarea>. text.js merges the
// edits.
//
// At most one edit is in flight, and later input is batched into the next one. Offsets count UTF-16 code units, as in editors.

import { isPair, unitsAfter } from "./patch.js";
import { Refused } from "./refused.js";
import { applied, carry, changeOf, difference, LocalText, points, spliceOf } from "./text.js";

const UNDO_MAX = 1000;
const REWOUND = { reason: "POSITION_REWOUND", message: "the text was replaced", applied: "no" };

/** Makes an uncaught error of the page of it. */
export const report = (error) => setTimeout(() => { throw error; });

/** Calls listeners of the page. If one throws, the others hear of it too, and the client goes on. */
export function callAll(listeners, news) {
  for (const listener of listeners) {
    try {
      listener(news);
    } catch (error) {
      report(error);
    }
  }
}

export class TextEditing {
  /**
   * Starts editing one text.
   *
   * document: a LiveDocument.
   * path: the path of the text in the document's view.
   * channel: the message that accepts {patches: [{at, delete, insert}], base} in addition to `parameters`.
   * local: the local copy of the text, once it has loaded.
   * held: the steps that are deferred during an IME composition.
   * successor: the latest text of an epoch that `local` has not entered, as [epoch, text, index].
   */
  constructor(document, path, channel, parameters) {
    Object.assign(this, { document, path, channel, parameters });
    this.pointer = path.map((step) => `/${step.replace(/~/g, "~0").replace(/\//g, "~1")}`).join("");
    this.listeners = new Set();
    this.bound = new Set(); // the same for elements, which are told of own changes too
    this.waiting = [];
    this.undone = [];
    this.done = [];
    if (document.base) this.take(document.base, document.position);
    this.leave = document.subscribe(() => {});
  }

  /** The text including local edits, or undefined until it has loaded. */
  get text() {
    return this.local?.text;
  }

  /** Replaces `remove` code units at `at` with `insert`. */
  splice = (at, remove, insert = "") => {
    const { text } = this;
    if (text === undefined) throw new Error("text not loaded");
    if (at < 0 || remove < 0 || at + remove > text.length || isPair(text, at) || isPair(text, at + remove))
      throw new RangeError("invalid offset");
    if (!remove && !insert) return;
    this.undone = [];
    const change = { at, remove, insert };
    this.remember(this.done, this.edit([spliceOf(text, change)]));
    callAll(this.bound, [change]);
    this.push();
  };

  /**
   * Calls the listener with remote changes, as [{at, remove, insert}] to apply in order. Returns a function that unsubscribes.
   */
  onChange = (listener) => {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  };

  /** Resolves when the document has applied all local edits. */
  settled = () => {
    return new Promise((resolve, reject) => {
      this.waiting.push({ resolve, reject });
      this.settle();
    });
  };

  /** Undoes the latest remaining local edit. Remote edits are never undone. */
  undo = () => {
    this.again(this.done, this.undone);
  };

  redo = () => {
    this.again(this.undone, this.done);
  };

  /** Stops editing. Pending edits are still sent, so the subscription stays open until the document has applied them. */
  close() {
    const leave = () => {
      this.document.texts.delete(this);
      this.leave();
    };
    this.listeners.clear();
    if (this.error) this.document.client.markUnsaved(this, false); // a later refusal stays, because the user has not seen it
    if (this.local) this.settled().then(leave, leave);
    else leave();
  }

  // What the document says

  /** A new view. patch: undefined if the whole view was replaced. */
  take(view, { epoch, index }, patch) {
    const text = this.path.reduce((value, step) => value?.[step], view);
    if (typeof text !== "string") return this.fail(new TypeError(`${this.path} is not a string`));
    this.later(() => {
      if (epoch === this.epoch && !this.successor) this.show(() => this.local.changed(index, text, this.splicesOf(patch)));
      else this.successor = [epoch, text, index];
      this.push();
    });
  }

  /** Replaces the local text with that of a new epoch, unless it has unacknowledged input, which the user must be able to copy. */
  enter(epoch, text, index) {
    const { local } = this;
    if (local?.inFlight && local.answeredAt === undefined) return; // its outcome is pending, or it has failed
    if (local?.waiting.length) return this.fail(new Refused(REWOUND));
    const before = this.text ?? "";
    this.local = new LocalText(text, index);
    this.epoch = epoch;
    this.successor = undefined;
    this.done = [];
    this.undone = [];
    this.tell(before, difference(before, text));
  }

  /** The splices of the text in a step of the document; undefined if the step does not have them. */
  splicesOf(patch) {
    const own = patch?.filter(({ path }) => `${this.pointer}/`.startsWith(`${path}/`)); // of the text, or of what it is in
    if (own?.every(({ op }) => op === "splice")) return own.map(({ at, delete: remove, insert }) => [at, remove, insert]);
  }

  async push() {
    if (this.successor) this.enter(...this.successor);
    const { local } = this;
    const splices = this.held || this.error ? [] : local.take();
    this.mark();
    if (!splices.length) return this.settle();
    const patches = splices.map(([at, remove, insert]) => ({ at, delete: remove, insert }));
    const write = { send: { channel: this.channel, payload: { ...this.parameters, patches, base: local.base }, exact_epoch: true } };
    let conclude;
    try {
      const { position } = await this.document.client.submit(this.document, { write, epoch: this.epoch });
      conclude = () => local.answered(position.index ?? 0);
    } catch (error) {
      const [, earliest] = error.name === "StaleEdit" ? error.arguments : [];
      if (typeof earliest !== "number") return this.fail(error);
      conclude = () => local.refused(earliest);
    }
    this.later(() => {
      this.show(conclude);
      this.push();
    });
  }

  fail(error) {
    this.error ??= error;
    this.mark();
    callAll(this.bound, []);
    this.settle();
  }

  /** Tells the client about input that it cannot see. It counts the edit in flight itself, as a message. */
  mark() {
    const { document, local, error } = this;
    const isUnsaved = local && (error ? !local.settled : local.waiting.length);
    document.client.markUnsaved(this, isUnsaved && (error ?? "saving"));
  }

  settle() {
    if (!this.error && (this.held || !this.local?.settled)) return;
    for (const { resolve, reject } of this.waiting.splice(0)) this.error ? reject(this.error) : resolve();
  }

  /** While an input method composes, nothing may change under it: the next difference would remove what was never shown. */
  hold() {
    this.held ??= [];
  }

  release() {
    const held = this.held ?? [];
    this.held = undefined;
    for (const step of held) step();
    if (this.local) this.push();
  }

  later(step) {
    if (this.held) this.held.push(step);
    else step();
  }

  // Own edits, and how to take them back. Both count code points.

  /** Edits the text. Returns the edit that takes it back. */
  edit(splices) {
    const back = [];
    for (const [at, remove, insert] of splices) {
      const start = unitsAfter(this.text, 0, at);
      back.unshift([at, points(insert), this.text.slice(start, unitsAfter(this.text, start, remove))]);
      this.local.splice(at, remove, insert);
    }
    return back;
  }

  /** Letters of a word are taken back together. */
  remember(stack, back) {
    const [[at, remove, insert]] = back;
    const last = stack.at(-1);
    const typed = this.text[unitsAfter(this.text, 0, at)] ?? "";
    if (last?.length === 1 && !insert && !last[0][2] && remove === 1 && last[0][0] + last[0][1] === at && /\S/.test(typed)) last[0][1]++;
    else stack.push(back);
    if (stack.length > UNDO_MAX) stack.shift();
  }

  again(from, to) {
    const back = from.pop();
    if (!back) return;
    const before = this.text;
    to.push(this.edit(back));
    this.tell(before, back);
    this.push();
  }

  /** A step that may bring changes of others. What can be taken back moves with them. */
  show(step) {
    const before = this.text;
    const splices = step();
    if (!splices.length) return;
    for (const stack of [this.done, this.undone]) {
      let others = splices;
      for (let place = stack.length - 1; place >= 0; place--) [stack[place], others] = carry(stack[place], others);
    }
    this.done = this.done.filter((back) => back.length);
    this.undone = this.undone.filter((back) => back.length);
    this.tell(before, splices);
  }

  /** before: the text to which the splices apply. */
  tell(before, splices) {
    const changes = [];
    for (const splice of splices) {
      const at = unitsAfter(before, 0, splice[0]);
      changes.push({ at, remove: unitsAfter(before, at, splice[1]) - at, insert: splice[2] });
      before = applied(before, [splice]);
    }
    callAll([...this.bound, ...this.listeners], changes);
  }
}

/** What a textarea shows of a text. */
const visible = (text) => text.replace(/\r\n?/g, "\n");

/** Where a place of what is shown is in the text. */
function within(text, shown) {
  let at = 0;
  for (; shown > 0; shown--) at += text.startsWith("\r\n", at) ? 2 : 1;
  return at;
}

/** Binds a collaborative text to a <textarea>. Returns a function that removes the binding. */
export function bindText(element, text) {
  const typed = () => {
    const change = text.text !== undefined && changeOf(visible(text.text), element.value);
    if (!change) return;
    const { at, remove, insert } = change;
    const start = within(text.text, at);
    text.splice(start, within(text.text, at + remove) - start, insert);
  };
  const isSame = () => !text.text?.includes("\r"); // with "\r", places in the element are others
  let isComposing = false;
  let wasSame = false; // what the element has had before is no text of the document
  const changed = (changes) => {
    element.readOnly = text.text === undefined || text.error; // nobody shall type what is lost
    const isPlaced = wasSame && isSame();
    wasSame = isSame();
    const change = changeOf(element.value, visible(text.text ?? ""));
    if (!change) return; // it was typed here
    const steps = isPlaced ? changes : [change];
    for (const { at, remove, insert } of steps) element.setRangeText(insert, at, at + remove, "preserve"); // moves the cursor along
  };
  const instead = (event, step) => {
    if (!step) return;
    event.preventDefault();
    step();
  };
  const on = {
    input: (event) => event.isComposing || typed(),
    compositionstart: () => {
      isComposing = true;
      text.hold();
    },
    compositionend: () => {
      isComposing = false;
      typed();
      text.release();
    },
    // The browser's own undo ends when a script changes the value.
    beforeinput: (event) => instead(event, { historyUndo: text.undo, historyRedo: text.redo }[event.inputType]),
    keydown: (event) => {
      const isCommand = (event.ctrlKey || event.metaKey) && !event.altKey;
      instead(event, isCommand && { z: event.shiftKey ? text.redo : text.undo, y: text.redo }[event.key.toLowerCase()]);
    },
  };
  const over = new AbortController();
  text.bound.add(changed);
  for (const [name, listener] of Object.entries(on)) element.addEventListener(name, listener, { signal: over.signal });
  changed();
  return () => {
    if (isComposing) on.compositionend(); // nobody hears it any more
    text.bound.delete(changed);
    over.abort();
  };
}
