// Generates a scenario from a seed: what the user does in each turn, what the model answers, and where the reply is cut off.

/** The failures at a chunk of the model. `refusal` is an HTTP error instead of the first chunk. */
const MODEL_FAULTS = ["refusal", "error", "disconnect", "stop", "stop", "timeout"];
/** The failures that only Moot reports. They come before a step's calls, because silence does not count while a call is open. */
const QUIET_FAULTS = ["stall", "length", "unfinished"];
const TOOL_FAULTS = ["stop", "timeout"];
const WORDS = ["tea ", "cake ", "é", "🙂", "\n", '"', "\\", "\u2028", "日本", " "];
const VALUES = [null, 0, -1.5, 1e21, false, "", "🙂", [], {}, { nested: [1, { deep: null }] }];
const USAGE = { inputTokens: {}, outputTokens: {} };

/** A part of the model's stream that the agent replaces with a UI chunk, which thus has a fixed place among the others. */
export const carrying = (chunk) => ({ type: "source", sourceType: "url", id: "carrier", url: "about:blank", title: JSON.stringify(chunk) });
/** Says that a reply has reached the place of its fault, and that nothing more will come. */
export const HELD = { type: "data-held", data: null, transient: true };

/**
 * Returns whether the page `follows` the document, the `stopper` whose `stop` it calls, and the `turns`. A turn has an
 * `action`, the model's `steps`, and perhaps a `fault`.
 *
 * isPlain: whether the model writes only text, for a worker that yields strings.
 */
export const scenarioOf = (seed, { version, isPlain }) => new Generator(seed, version, isPlain).scenario();

class Generator {
  #state;
  #ids = 0;

  constructor(seed, version, isPlain) {
    this.#state = BigInt(seed);
    Object.assign(this, { version, isPlain });
  }

  /** SplitMix64, because consecutive seeds must give unrelated scenarios. */
  below(limit) {
    let bits = (this.#state = BigInt.asUintN(64, this.#state + 0x9e3779b97f4a7c15n));
    bits = BigInt.asUintN(64, (bits ^ (bits >> 30n)) * 0xbf58476d1ce4e5b9n);
    bits = BigInt.asUintN(64, (bits ^ (bits >> 27n)) * 0x94d049bb133111ebn);
    return Number((bits ^ (bits >> 31n)) % BigInt(limit));
  }

  oneIn = (count) => this.below(count) === 0;
  oneOf = (choices) => choices[this.below(choices.length)];
  several = (least, most, make) => Array.from({ length: least + this.below(most - least + 1) }, (_, index) => make(index));
  words = () => `w${this.#ids++} ${this.several(0, 4, () => this.oneOf(WORDS)).join("")}`;
  metadata = () => (!this.isPlain && this.oneIn(3) ? { providerMetadata: { mock: { signature: `s${this.#ids++}` } } } : {});

  scenario() {
    return { follows: this.oneIn(2), stopper: this.oneOf(["chat", "transport"]), turns: this.several(2, 4, (index) => this.turn(index)) };
  }

  turn(index) {
    const action = index === 0 ? "say" : this.oneOf(["say", "say", "say", "say", "regenerate", "edit"]);
    const steps = [...this.several(0, this.isPlain ? 0 : 2, () => this.step(true)), this.step(false)];
    return { action, text: this.words(), steps, fault: this.oneIn(2) ? this.cutOff(steps) : undefined };
  }

  /** Places a fault in one of the steps, and returns it. */
  cutOff(steps) {
    const index = this.below(steps.length), step = steps[index];
    if (step.calls.length > 0 && this.oneIn(3)) {
      return { kind: this.oneOf(TOOL_FAULTS), step: index, call: this.oneOf(step.calls).id };
    }
    const kind = this.oneOf([...MODEL_FAULTS, ...QUIET_FAULTS]);
    const end = step.parts.findIndex(({ type }) => type === "finish" || (type === "tool-call" && QUIET_FAULTS.includes(kind)));
    const chunk = kind === "refusal" ? 0 : this.below(end + 1);
    step.parts.splice(chunk, Infinity, kind === "error" ? { type: "error", error: "overloaded" } : carrying(HELD));
    if (kind === "length") step.parts.push({ type: "finish", finishReason: { unified: "length" }, usage: USAGE });
    return { kind, step: index, chunk };
  }

  /** One response of the model. */
  step(usesTools) {
    const calls = usesTools ? this.several(1, 3, () => this.call()) : [];
    const content = (index) => this.oneOf([this.prose, this.prose, this.reasoning, this.data, this.attachment]).call(this, index);
    const runs = [...(this.isPlain ? [this.prose(0)] : this.several(usesTools ? 0 : 1, 3, content)), ...calls.map((call) => this.partsOf(call))];
    const finish = { type: "finish", finishReason: { unified: usesTools ? "tool-calls" : "stop" }, usage: USAGE };
    return { calls, parts: [...(this.oneIn(4) ? this.interleaved(runs) : runs.flat()), finish] };
  }

  interleaved(runs) {
    const parts = [];
    for (; runs.length > 0; runs = runs.filter((run) => run.length > 0)) parts.push(this.oneOf(runs).shift());
    return parts;
  }

  /** Providers number the parts of each response from zero, so ids recur. A piece may end with half a surrogate pair. */
  prose(index, kind = "text") {
    const id = `${index}`, text = this.oneIn(10) ? "" : this.words();
    const deltas = pieces(text, 1 + this.below(6)).map((delta) => ({ type: `${kind}-delta`, id, delta, ...this.metadata() }));
    return [{ type: `${kind}-start`, id, ...this.metadata() }, ...deltas, { type: `${kind}-end`, id, ...this.metadata() }];
  }

  reasoning(index) {
    return this.prose(index, "reasoning");
  }

  /** Data parts: appended, replaced or transient. A few are replaced so often that their chunks exceed the limit of a reply. */
  data() {
    if (this.oneIn(60)) return this.several(40, 40, (index) => carrying({ type: "data-draft", id: "draft", data: `${index}`.padEnd(15_000, ".") }));
    const kind = () => this.oneOf([{}, { id: "a" }, { id: "a" }, { id: "b" }, { transient: true }, { id: "a", transient: true }]);
    return this.several(1, 4, () => carrying({ type: this.oneOf(["data-weather", "data-progress"]), data: this.oneOf(VALUES), ...kind() }));
  }

  attachment() {
    const id = `source-${this.#ids++}`;
    return [
      this.oneOf([
        { type: "source", sourceType: "url", id, url: "https://example.com/", ...this.metadata() },
        { type: "source", sourceType: "document", id, mediaType: "text/plain", title: this.words() },
        carrying({ type: "message-metadata", messageMetadata: { usage: { [this.oneOf(["in", "out"])]: this.below(100) } } }),
      ]),
    ];
  }

  /** A call of one of the agent's tools, and what the user decides if it needs approval. */
  call() {
    const automatic = this.version >= 7 ? ["allowed", "forbidden"] : [];
    const name = this.oneOf(["look", "look", "summarize", "fail", "report", "plugin", "search", "unknown", "pay", "pay", "pay", ...automatic]);
    const decision = this.oneOf([{ approved: true }, { approved: true }, { approved: true, reason: "fine" }, { approved: false }, { approved: false, reason: "no" }, null]);
    return { id: `call-${this.#ids++}`, name, decision };
  }

  partsOf({ id, name: toolName }) {
    const isLarge = this.oneIn(40), value = isLarge ? "tea ".repeat(7000) : this.oneOf(VALUES);
    const flags = toolName === "search" ? { providerExecuted: true } : {};
    const isInvalid = this.oneIn(15) && !flags.providerExecuted; // a provider runs only valid calls
    const input = isInvalid ? '{"value": ' : JSON.stringify({ value, note: this.words() });
    const deltas = pieces(input, isLarge ? 10_000 : 4 + this.below(20));
    const streamed = [
      { type: "tool-input-start", id, toolName, ...flags, ...this.metadata() },
      ...deltas.map((delta) => ({ type: "tool-input-delta", id, delta })),
      { type: "tool-input-end", id },
    ];
    return [
      ...(this.oneIn(3) ? [] : streamed),
      { type: "tool-call", toolCallId: id, toolName, input, ...flags, ...this.metadata() },
      ...(flags.providerExecuted ? [{ type: "tool-result", toolCallId: id, toolName, result: { hits: 1 }, ...this.metadata() }] : []),
    ];
  }
}

export const pieces = (text, size) => Array.from({ length: Math.ceil(text.length / size) }, (_, index) => text.slice(index * size, (index + 1) * size));
