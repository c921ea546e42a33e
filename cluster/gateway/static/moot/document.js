// A document as a page has it: its view, what the page sends, and what it guesses of the answers.

import { callAll, report, TextEditing } from "./editing.js";
import { applyPatch, inOrder } from "./patch.js";
import { Refused, warn } from "./refused.js";
import { compare } from "./session.js";

const LEAVE_MS = 1000; // frameworks subscribe, leave, and subscribe again

/** The name of a channel, a question or a tally. Gateways read no frame with another type in its place. */
function checkedName(name) {
  if (typeof name !== "string") throw new TypeError(`${name} is not a name`);
  return name;
}

/** Frameworks pass methods on alone, so those of its interface are bound.
 *
 * base: the view as the cluster has sent it, at `position`. drawn: the same with what is guessed. error: why it is not followed. */
export class LiveDocument {
  constructor(client, name, wanted) {
    const slash = name.indexOf("/");
    if (slash < 1) throw new TypeError(`${name} is not "space/key"`);
    this.client = client;
    this.space = name.slice(0, slash);
    this.key = name.slice(slash + 1);
    this.arguments = wanted;
    this.version = 0;
    this.guesses = [];
    this.held = []; // changes that are not shown yet
    this.connection = "";
    this.listeners = new Set();
    this.texts = new Set();
    this.events = new Map();
  }

  /** What this principal may see, and what unanswered messages will probably make of it. */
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

  /** Tells a listener the view, now and after each change. Returns what ends that. The document is followed while it has listeners. */
  subscribe = (listener) => {
    const own = () => listener(this.view);
    this.listeners.add(own);
    clearTimeout(this.leaving);
    this.follow();
    own();
    return () => {
      this.listeners.delete(own);
      this.client.rung.delete(own);
      if (!this.listeners.size) this.leaving = setTimeout(() => this.leave(), LEAVE_MS);
    };
  };

  /** Sends a message. Returns what its handler returns. options.signal: withdraws a message that has not left yet.
   * options.optimistic: returns the view as it will probably be, which is shown until the cluster has decided. */
  send = async (channel, parameters = {}, { signal, optimistic } = {}) => {
    return this.write({ send: { channel: checkedName(channel), payload: parameters } }, signal, optimistic && { optimistic });
  };

  /** A message was answered. Its guess goes when the view has reached the answer; at once if the message was refused. */
  settle(guess, position) {
    if (guess) guess.reached = position ?? {};
    this.takeIn();
    if (guess) this.redraw();
  }

  redraw() {
    const isOpen = ({ reached }) => !reached || (this.watch && compare(reached, this.position) > 0);
    this.guesses = this.guesses.filter(isOpen);
    this.drawn = undefined;
    this.client.ring(this.listeners);
  }

  create = async (parameters = {}) => {
    await this.write({ create: { payload: parameters } });
  };

  delete = async () => {
    await this.write({ delete: {} });
  };

  /** Answers a question that the document asks this principal. */
  answer = async (ask, value) => {
    return this.write({ answer: { ask: checkedName(ask), value } });
  };

  /** Adds to a tally. Returns its value. */
  add = async (tally, amount = 1) => {
    if (amount !== (amount | 0) || amount < 1) throw new RangeError(`${amount} is not an amount`);
    return (await this.client.submit(this, { add: { tally: checkedName(tally), amount } })).value;
  };

  /** Reads the view once. */
  read = async () => {
    return inOrder((await this.client.submit(this, { read: { arguments: this.arguments } })).value);
  };

  /** Changes the arguments of views and windows. Refused if the document does not take them; then the old ones stay. */
  show = (wanted) => {
    const version = ++this.version;
    this.asked?.resolve(); // nobody will see what these replace
    const shown = new Promise((resolve, reject) => (this.asked = { version, resolve, reject }));
    this.arguments = wanted;
    if (this.watch) {
      this.client.step({ type: "wanted", watch: this.watch, arguments: wanted, version });
    } else {
      this.asked.resolve();
      this.follow(); // it may have ended because of the old ones
    }
    return shown;
  };

  tellPresence = () => this.watch && this.client.step({ type: "wanted", watch: this.watch, value: this.presence });

  /** Shows the other viewers something of this page, such as a cursor; null ends that. */
  present = (value) => {
    this.presence = value ?? undefined;
    this.client.ring(new Set([this.tellPresence])); // as often as the page is drawn
  };

  /** Calls a listener with each event of this name. Returns what ends that. */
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

  /** The file of a reference in the view. */
  blob = async (reference) => (await import("./files.js")).download(this, reference);

  /** Uploads a file for the messages of the document. options.onProgress: called with the bytes that have arrived, and all. */
  upload = async (file, options) => (await import("./files.js")).upload(this, file, options);

  /** Edits a text together with others. field: its name, or its path in the view. options.channel: the message that takes edits.
   * options.parameters: what else that takes, such as the name of a row. */
  text = (field, { channel = "edit", parameters } = {}) => {
    const text = new TextEditing(this, [field].flat(), checkedName(channel), parameters);
    this.texts.add(text);
    return text;
  };

  async write(write, signal, guess) {
    const answer = await this.client.submit(this, { write }, signal, guess);
    if (this.error && !write.delete) this.follow(); // it may exist now
    return answer.value;
  }

  follow() {
    this.error = this.client.isOver && this.client.error;
    if (this.watch || this.error || !this.listeners.size) return;
    this.watch = ++this.client.lastTicket;
    this.client.watches.set(this.watch, this);
    const { space, key, query, version } = this;
    this.client.step({ type: "watched", watch: this.watch, space, key, query, arguments: this.arguments, version });
    if (this.presence !== undefined) this.tellPresence();
  }

  leave() {
    const { watch } = this;
    if (!watch) return;
    this.watch = undefined;
    this.held = [];
    this.asked?.resolve();
    this.client.watches.delete(watch);
    this.client.step({ type: "unwatched", watch });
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
    this.error = undefined;
    if (delta.code) this.client.runs(this, delta.code);
    if ((delta.arguments ?? 0) === this.asked?.version) this.asked.resolve();
    for (const text of this.texts) text.take(this.base, this.position, delta.patch);
    for (const { name, payload } of delta.events ?? []) callAll(this.events.get(name) ?? [], payload);
    this.redraw();
    this.client.step({ type: "consumed", watch, size: Infinity });
  }

  named({ connection }) {
    this.connection = connection;
  }

  /** held: the arguments that are left. version: of those that were refused; 0 for what `present` gave, which has no answer. */
  refused({ version, arguments: held, error }) {
    const refused = new Refused(error);
    this.arguments = held;
    if (version) this.asked.reject(refused);
    else report(refused);
  }

  ended({ error }) {
    if (!this.client.isOver) warn(`${this.space}/${this.query ?? this.key} is not followed`, error);
    this.client.watches.delete(this.watch);
    this.watch = undefined;
    this.held = [];
    this.error = new Refused(error);
    this.asked?.reject(this.error);
    this.client.ring(this.listeners);
  }
}
