// The client-side handle to a document: its view, its operations and its optimistic updates.

import { callAll, report, TextEditing } from "./editing.js";
import { jsonOf } from "./json.js";
import { applyPatch, inOrder } from "./patch.js";
import { Refused, warn } from "./refused.js";
import { compare } from "./session.js";

const LEAVE_MS = 1000; // frameworks subscribe, leave, and subscribe again
const WAIT_STEP_MS = 100; // a watch that waits for its document pauses this much longer after each attempt
const WAIT_MAX_MS = 2000;
const CROWDED = 16; // with this many watches, those without listeners give way to a new one, because gateways limit their number

/** The name of a channel, a question or a tally. Gateways read no frame with another type in its place. */
function checkedName(name) {
  if (typeof name !== "string") throw new TypeError(`${name} is not a string`);
  return name;
}

/**
 * A handle through which a page subscribes and writes to one document. Its public methods are bound, because frameworks pass them
 * as callbacks.
 *
 * base: the view that the cluster sent, at `position`.
 * current: whether `base` belongs to the open watch, rather than to one that has closed.
 * drawn: `base` with the optimistic updates applied.
 * error: the error that ended the subscription. It stays until a write succeeds or a new view arrives.
 * waits: whether a missing document is expected to appear. That ends with the first view, so that a deletion ends the watch.
 */
export class LiveDocument {
  constructor(client, name, wanted, waits) {
    const slash = name.indexOf("/");
    if (slash < 1) throw new TypeError(`${name} is not "space/key"`);
    this.client = client;
    this.space = name.slice(0, slash);
    this.key = name.slice(slash + 1);
    this.incarnation = client.incarnation(name);
    this.arguments = this.initial = wanted;
    this.current = false;
    this.waits = waits;
    this.version = this.pause = 0;
    this.guesses = [];
    this.held = []; // changes that are not shown yet
    this.connection = "";
    this.listeners = new Set();
    this.texts = new Set();
    this.events = new Map();
  }

  /** The principal's view, with the optimistic updates of pending messages applied. */
  get view() {
    if (this.base) {
      this.drawn ??= this.guesses.reduce((view, { optimistic }) => {
        try {
          return optimistic(view);
        } catch {
          return view; // what it is about is gone
        }
      }, this.base);
    }
    return this.drawn;
  }

  /**
   * Calls the listener with the view, immediately and after each change. Returns a function that unsubscribes. The client watches
   * the document while it has listeners.
   */
  subscribe = (listener) => {
    const own = () => listener(this.view);
    this.listeners.add(own);
    this.retain();
    clearTimeout(this.leaving);
    this.follow();
    own();
    return () => {
      if (!this.listeners.delete(own)) return;
      this.retain();
      this.client.rung.delete(own);
      if (!this.listeners.size) this.leaving = setTimeout(() => this.leave(), LEAVE_MS);
    };
  };

  /** Keeps this handle alive while a new one could not replace it. Watches and pending operations refer to it themselves. */
  retain() {
    const isUsed = this.listeners.size || this.presence || JSON.stringify(this.arguments) !== JSON.stringify(this.initial);
    this.client.used[isUsed ? "add" : "delete"](this);
  }

  /**
   * Sends a message and resolves to the handler's result. `options.signal` cancels a message that has not been sent yet.
   * `options.optimistic` returns the predicted view, which is shown until the outcome is known.
   */
  send = async (channel, parameters = {}, { signal, optimistic } = {}) => {
    return this.write({ send: { channel: checkedName(channel), payload: jsonOf(parameters) } }, signal, optimistic && { optimistic });
  };

  /** A message was answered. Its guess goes when the view has reached the answer; at once if the message was refused. */
  settle(guess, position) {
    if (guess) guess.reached = position ?? {};
    this.takeIn();
    if (guess) this.redraw();
  }

  redraw() {
    this.guesses = this.guesses.filter(({ reached }) => !reached || (this.watch && compare(reached, this.position) > 0));
    this.update({ drawn: undefined });
  }

  /** See `Client.update`. */
  update(members) {
    Object.assign(this, members);
    this.client.ring(this.listeners);
  }

  create = async (parameters = {}) => {
    await this.write({ create: { payload: jsonOf(parameters) } });
  };

  delete = async () => {
    await this.write({ delete: {} });
  };

  /** Proves to the document that the user was this browser's guest. Resolves to false if there is nothing to prove. */
  adoptGuest = () => this.client.who("adoptGuest", this);

  /** Sends the user's verified claims to the document. Only a plain cluster accepts `named` ones. */
  identify = (named) => this.client.who("claim", [this, named]);

  /** Answers an ask that the document addressed to this principal. */
  answer = async (ask, value) => {
    return this.write({ answer: { ask: checkedName(ask), value: jsonOf(value) } });
  };

  /** Increments a tally and resolves to its value. */
  add = async (tally, amount = 1) => {
    if (amount !== (amount | 0) || amount < 1) throw new RangeError(`${amount} is out of range`);
    return (await this.client.submit(this, { add: { tally: checkedName(tally), amount } })).value;
  };

  /** Reads the view once. */
  read = async () => {
    return inOrder((await this.client.submit(this, { read: { arguments: this.arguments } })).value);
  };

  /** Changes the arguments of views and windows. If the document rejects them, the promise rejects and the old ones remain. */
  show = async (given) => {
    const wanted = jsonOf(given);
    const version = ++this.version;
    this.asked?.resolve(); // nobody will see what these replace
    const shown = new Promise((resolve, reject) => (this.asked = { version, resolve, reject }));
    this.arguments = wanted;
    this.retain();
    if (this.watch) {
      this.client.step({ type: "wanted", watch: this.watch, arguments: wanted, version });
    } else {
      this.asked.resolve();
      this.follow(); // it may have ended because of the old ones
    }
    return shown;
  };

  tellPresence = () => this.watch && this.client.step({ type: "wanted", watch: this.watch, value: this.presence });

  /** Publishes a presence value, such as a cursor position, to the other viewers. null clears it. */
  present = (value) => {
    this.presence = jsonOf(value) ?? undefined;
    this.retain();
    this.client.ring(new Set([this.tellPresence])); // as often as the page is drawn
  };

  /** Calls the listener for each event with this name. Returns a function that unsubscribes. */
  on = (name, listener) => {
    const own = (event) => listener(event);
    if (!this.events.has(name)) this.events.set(name, new Set());
    this.events.get(name).add(own);
    const leave = this.subscribe(() => {});
    return () => {
      this.events.get(name).delete(own);
      leave();
    };
  };

  /** Downloads the file for a blob reference in the view. */
  blob = async (reference) => (await import("./files.js")).download(this, reference);

  /** Uploads a file for use in messages to this document. `options.onProgress` receives the bytes uploaded and the total size. */
  upload = async (file, options) => (await import("./files.js")).upload(this, file, options);

  /**
   * Starts collaborative editing of the text with this field name or path in the view. `options.channel` is the message that
   * accepts edits, and `options.parameters` holds its other parameters, such as the key of a row.
   */
  text = (field, { channel = "edit", parameters } = {}) => {
    const text = new TextEditing(this, [field].flat(), checkedName(channel), jsonOf(parameters));
    this.texts.add(text);
    return text;
  };

  async write(write, signal, guess) {
    const answer = await this.client.submit(this, { write }, signal, guess);
    if (this.error && !write.delete) {
      this.update({ error: undefined }); // the document exists now, and admits the principal
      this.follow();
    }
    return answer.value;
  }

  follow() {
    if (this.client.isOver) return this.update({ error: this.client.error });
    if (this.watch || !this.listeners.size) return;
    const { watches } = this.client;
    for (const other of watches.values()) if (watches.size >= CROWDED && !other.listeners.size) other.leave();
    this.watch = ++this.client.lastTicket;
    watches.set(this.watch, this);
    const { space, key, query, version } = this;
    this.client.step({ type: "watched", watch: this.watch, space, key, query, arguments: this.arguments, version });
    if (this.presence) this.tellPresence();
    this.client.again();
  }

  leave() {
    const { watch } = this;
    if (!watch) return;
    this.closed();
    this.asked?.resolve();
    this.client.step({ type: "unwatched", watch });
  }

  closed() {
    this.client.watches.delete(this.watch);
    this.watch = undefined;
    this.current = false;
    this.held = [];
  }

  // What the session tells

  changed(happened) {
    this.held.push(happened);
    this.takeIn();
  }

  /** After a failure, the view may have a message whose answer was lost. It waits for the next answer, or the message would show twice. */
  takeIn() {
    if (!this.guesses.length || !this.client.session.isInDoubt(this)) for (const happened of this.held.splice(0)) this.take(happened);
  }

  take({ watch, delta }) {
    this.base = inOrder(delta.view ?? applyPatch(this.base, delta.patch));
    this.position = { epoch: 0, index: 0, ...delta.position };
    this.incarnation.saw(this.position);
    this.current = true;
    this.waits = false;
    this.error = undefined;
    if (delta.code) this.client.runs(this, delta.code);
    if ((delta.arguments ?? 0) === this.asked?.version) this.asked.resolve();
    for (const text of this.texts) text.take(this.base, this.position, delta.patch);
    for (const { name, payload } of delta.events ?? []) callAll(this.events.get(name) ?? [], payload);
    this.redraw();
    this.client.step({ type: "consumed", watch, size: Infinity });
  }

  named({ connection }) {
    if (connection !== this.connection) this.update({ connection });
  }

  /** held: the arguments that are left. version: of those that were refused; 0 for what `present` gave, which has no answer. */
  refused({ version, arguments: held, error }) {
    const refused = new Refused(error);
    this.arguments = held;
    this.retain();
    if (version) this.asked.reject(refused);
    else report(refused);
  }

  ended({ error }) {
    if (this.waits && error.reason === "UNKNOWN_DOCUMENT") {
      this.leave();
      clearTimeout(this.timer);
      this.pause = Math.min(this.pause + WAIT_STEP_MS, WAIT_MAX_MS);
      this.timer = setTimeout(() => this.follow(), this.pause);
      return;
    }
    if (!this.client.isOver) warn(`cannot watch ${this.space}/${this.query ?? this.key}`, error);
    this.closed();
    this.incarnation.failed(error);
    this.update({ error: new Refused(error) });
    this.asked?.reject(this.error);
  }
}
