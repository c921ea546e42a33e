// One open document: its state at any position and for any principal, its history, and the commands that set a value.
//
// The page accumulates nothing. It keeps only the latest answer to each question, and asks again when the document changes.

import { clearResults, form, opening, reason, sender } from "./actions.js";
import { Answer, isGone } from "./answers.js";
import { causeList, commandTable, long } from "./commands.js";
import { complaint, copied, make, moment, plural, put, size } from "./parts.js";
import { legible, literal, stateTree, valueAt } from "./values.js";

const COMMANDS_PER_PAGE = 50; // as in past_states.py
const CAUSES_AT_FIRST = 50;

const quiet = (...content) => make("p", { className: "quiet" }, ...content);
const notice = (...content) => make("p", { className: "notice" }, ...content);
const button = (text, onclick, attributes = {}) => make("button", { type: "button", onclick, ...attributes }, text);

export class DocumentView {
  // What the user has chosen. A step of null follows the latest command.
  /** @type {number | null} */
  #step = null;
  /** @type {number | null} */
  #lastListed = null;
  /** @type {number | null} A step that the user has clicked, but that cannot be replayed. */
  #refusedStep = null;
  #who = "";
  #limits = new Map();
  /** @type {{path: string, count: number, value?: unknown} | null} The value in the panel of causes, as it was last seen live. */
  #explained = null;

  // What the server has answered.
  /** @type {any} The last value of `#metadata`, which outlasts a temporary error. */
  #about = null;
  #metadata = new Answer("document", () => this.#takeMetadata());
  #past = new Answer("past", () => this.#takePast());
  #commands = new Answer("commands", () => this.#takeCommands());
  #causes = new Answer("why", () => this.#show());

  #polls = 0;
  #isNew = true;
  #parts;
  /** The earlier position that was last shown, to which the revert form applies. */
  #position = "";
  #revertReason = "";

  constructor(name) {
    this.name = name;
    const target = () => ({ document: name });
    const parts = {
      status: make("div", { className: "status" }),
      back: button("‹", () => this.#goTo(this.#currentStep - 1), { "aria-label": "One step back" }),
      slider: make("input", { type: "range", "aria-label": "Position in the history", oninput: (event) => this.#goTo(Number(event.target.value)) }),
      forth: button("›", () => this.#goTo(this.#currentStep + 1), { "aria-label": "One step forward" }),
      now: button("Now", () => this.#goTo(Infinity), { "aria-label": "Back to the newest state" }),
      at: make("output", {}),
      undo: make("div", { className: "undo", oninput: (event) => { this.#revertReason = event.target.value; } }),
      senders: make("datalist", { id: "senders" }),
      value: make("div", { className: "value" }),
      why: make("section", { className: "why", "aria-label": "Why" }),
      send: opening("Send a message or answer an ask", () => [
        form("send", "Send", target, [["channel", "message", { size: 16 }], sender, ["value", "parameters, as JSON", { code: true, placeholder: '{"text": "hello"}', required: false }]]),
        form("answer", "Answer", target, [sender, ["value", "answer to the oldest ask, as JSON", { code: true, placeholder: '"yes"' }]]),
      ]),
      heading: make("div", { className: "history" }),
      log: make("div", { className: "scroll log" }),
    };
    const who = make("input", { type: "text", placeholder: "full state, with private fields", autocomplete: "off", spellcheck: false, size: 30 });
    who.setAttribute("list", "senders");
    who.addEventListener("change", () => this.#viewAs(who.value));
    const travel = make("div", { className: "travel" }, parts.back, parts.slider, parts.forth, parts.now);
    const body = make("div", { className: "body" }, travel, parts.at, parts.undo, make("label", { className: "who" }, "As seen by ", who, parts.senders),
      parts.value, parts.why, parts.send, parts.heading, parts.log);

    const [space] = name.split("/");
    this.elements = [make("h2", { className: "name" }, `${space}/${legible(name.slice(space.length + 1))}`), parts.status, body];
    this.#parts = { ...parts, travel, body };
    this.#show();
  }

  /** Asks whether the document has changed. */
  refresh() {
    this.#polls += 1;
    this.#metadata.want({ name: this.name }, this.#polls);
  }

  get #currentStep() {
    return this.#step ?? this.#about.last;
  }

  // -- what the user does

  #goTo(step) {
    const isLatest = step >= this.#about.last;
    if (this.#about.why_not) {
      this.#refusedStep = isLatest ? null : step;
    } else {
      this.#step = isLatest ? null : Math.max(step, this.#about.first);
      if (isLatest) this.#position = "";
      const isListed = this.#commands.value?.commands.some((each) => each.step === step);
      if (isLatest || !isListed) this.#listUpTo(step + COMMANDS_PER_PAGE / 2);
    }
    this.#update();
  }

  #listUpTo(step) {
    this.#lastListed = step < this.#about.last ? step : null;
  }

  #turnPage(lastStep) {
    this.#listUpTo(lastStep);
    this.#parts.log.scrollTop = 0;
    this.#update();
  }

  #viewAs(who) {
    this.#who = who;
    this.#past.forget();
    this.#update();
  }

  /** path: null closes the panel. */
  #explain(path) {
    this.#explained = path === null ? null : { path, count: CAUSES_AT_FIRST };
    this.#causes.forget();
    this.#update();
    this.#parts.why.scrollIntoView({ block: "nearest" });
  }

  // -- what the server answers

  #takeMetadata() {
    const { value, error } = this.#metadata;
    if (value || isGone(error)) {
      const isReplaced = !value || value.origin !== this.#about?.origin || value.last < (this.#step ?? 0);
      if (isReplaced) this.#forget();
      this.#about = value;
    }
    this.#update();
  }

  /** Drops everything that came from a history that has been erased or replaced. What the user has typed to send stays. */
  #forget() {
    for (const answer of [this.#past, this.#commands, this.#causes]) answer.forget();
    this.#step = null;
    this.#lastListed = null;
    this.#refusedStep = null;
    this.#explained = null;
    this.#limits.clear();
    this.#position = "";
    clearResults(this.#parts.send, "done", "refused");
  }

  #takePast() {
    if (this.#step !== null) this.#position = this.#past.value?.command?.position ?? "";
    this.#wantCauses();
    this.#show();
    if (this.#step !== null) this.#revealStep();

    const [title] = this.elements;
    const isBelowList = title.getBoundingClientRect().top > innerHeight / 2; // on a phone
    if (this.#isNew && isBelowList) title.scrollIntoView();
    this.#isNew = false;
  }

  #takeCommands() {
    this.#show();
    if (this.#step !== null && this.#lastListed !== null) this.#revealStep(); // not for each new command
  }

  #update() {
    if (this.#about) {
      const { name } = this;
      const versionAt = (step) => (step === null ? this.#about : epochOf(this.#about));
      this.#past.want({ name, step: this.#step ?? "", as: this.#who }, versionAt(this.#step));
      this.#commands.want({ name, last: this.#lastListed ?? "" }, versionAt(this.#lastListed));
      this.#wantCauses();
    }
    this.#show();
  }

  /** Finding the causes replays the whole history, so it is repeated only if the value has changed. */
  #wantCauses() {
    const explained = this.#explained;
    if (!explained || this.#about.why_not) return;
    if (this.#step === null && this.#past.value) explained.value = valueAt(this.#past.value.value, explained.path);
    this.#causes.want({ name: this.name, path: explained.path, count: explained.count }, [epochOf(this.#about), explained.value]);
  }

  // -- rendering

  #show() {
    const parts = this.#parts;
    const about = this.#about;
    const commands = this.#commands.value?.commands ?? [];
    const current = this.#step === null ? about?.position : this.#past.value?.command?.position;
    const senders = [...new Set(commands.map((each) => each.sender))];

    parts.body.hidden = !about;
    parts.why.hidden = !this.#explained;
    this.#showTravel();
    put(parts.status, [about, this.#metadata.error], () => this.#status());
    put(parts.at, [this.#past.revision, this.#step, about?.last], () => this.#place());
    put(parts.undo, this.#position, () => this.#revert());
    put(parts.senders, senders, () => senders.map((each) => make("option", { value: each })));
    put(parts.value, [this.#past.revision, [...this.#limits]], () => this.#state());
    put(parts.why, [this.#causes.revision, this.#past.revision, this.#explained?.path, this.#step], () => this.#why());
    put(parts.heading, [this.#commands.revision, this.#lastListed, this.#refusedStep, this.#who], () => this.#historyHeading());
    put(parts.log, [this.#commands.revision, current], () => pending(this.#commands) ?? commandTable(commands, current, (step) => this.#goTo(step)));
  }

  #showTravel() {
    const { travel, at, slider, back, forth, now, undo } = this.#parts;
    const about = this.#about;
    travel.hidden = !about || Boolean(about.why_not);
    at.hidden = travel.hidden;
    undo.hidden = !this.#position;
    if (!about) return;
    Object.assign(slider, { min: about.first, max: about.last, value: this.#currentStep });
    back.disabled = this.#currentStep <= about.first;
    forth.disabled = this.#step === null;
    now.disabled = this.#step === null;
  }

  /** Scrolls to the selected command and its change, without moving the page. */
  #revealStep() {
    for (const [box, selector] of [[this.#parts.log, "[aria-current]"], [this.#parts.value, "tr .changed, .leaf + .changed"]]) {
      const found = box.querySelector(selector);
      const offset = found ? found.getBoundingClientRect().top - box.getBoundingClientRect().top : 0;
      if (offset < 0 || offset > box.clientHeight - 30) box.scrollTop += offset - box.clientHeight / 2;
    }
  }

  #status() {
    const about = this.#about;
    const { error } = this.#metadata;
    if (!about) return error ? complaint(error) : quiet("Reading the history …");
    const facts = [about.deleted && "deleted", about.frozen && "frozen: rejects commands", `position ${about.position}`, `shard ${about.shard}`];
    if (!about.deleted) facts.push(size(about.state_bytes), `code ${about.code_hash.slice(0, 8)}`);
    return [
      make("p", { className: "quiet facts" }, facts.filter(Boolean).join("  ·  ")),
      error && complaint({ ...error, message: `What is shown may be out of date: ${error.message}` }),
      about.erased_at && notice(`The history before ${about.erased_at} was erased.${about.last ? ` It has had ${plural(about.last, "command")} since.` : ""}`),
      about.why_not ? notice(`Only the current state can be shown, because ${about.why_not}.`) : null,
    ];
  }

  #place() {
    const command = this.#past.value?.command;
    const step = command?.step ?? this.#step;
    const told = command ? `${command.position} at ${moment(command.time_ms)}, ${command.sender}: ${command.what}` : "";
    return [make("strong", {}, this.#step === null ? "now" : `${step} of ${this.#about.last}`), long(make("span", { className: "quiet" }, told))];
  }

  #revert() {
    const position = this.#position;
    if (!position) return [];
    const [name, label, attributes] = reason;
    const build = () => [form("back", "Revert", () => ({ document: this.name, position }), [[name, label, Object.assign({ value: this.#revertReason }, attributes)]])];
    return opening(`Revert the whole state to position ${position}`, build);
  }

  #state() {
    const past = this.#past.value;
    if (!past) return pending(this.#past);
    const unknown = past.roles_unknown?.join(", ");
    const withheld = unknown ? quiet(`The history has no verdicts of viewers, so whatever depends on ${unknown} is withheld. To assume one: `,
      copied(`${this.#about.show} --as PRINCIPAL --role NAME`)) : null;
    if (past.denied) return [notice(`Nothing is visible: ${past.denied}.`), withheld];
    if (past.value === null) return quiet("The document does not exist at this position.");
    const extend = (path, limit) => {
      this.#limits.set(path, limit);
      this.#show();
    };
    return [withheld, ...stateTree(past, this.#limits, (path) => this.#explain(path), extend)];
  }

  #why() {
    if (!this.#explained) return [];
    const { path } = this.#explained;
    const value = this.#step === null ? valueAt(this.#past.value?.value, path) : undefined;
    const edit = () => [form("repair", "Apply", () => ({ document: this.name, path }), [["value", "new value, as JSON", { code: true }], reason])];
    return [
      make("div", { className: "bar" }, make("h3", {}, "Commands that set ", make("code", {}, legible(path))), button("Close", () => this.#explain(null), { className: "end" })),
      make("div", { className: "causes" }, this.#causeList(this.#explained)),
      this.#step === null ? null : make("p", { className: "quiet changes" }, "To edit this value, go to Now."),
      make("div", { className: "edit", hidden: value === undefined }, long("Current value: ", make("code", {}, literal(value ?? null))), opening("Edit this value", edit, path)),
    ];
  }

  #causeList(explained) {
    if (this.#about.why_not) return quiet(`They cannot be found, because ${this.#about.why_not}.`);
    if (!this.#causes.value) return pending(this.#causes);
    const { causes, more, until } = this.#causes.value;
    if (!causes.length) return quiet(`No command in the retained history, up to ${until}, has changed this value.`);
    const extend = () => {
      explained.count *= 2;
      this.#update();
    };
    return [quiet(`Up to position ${until}, newest first.`), causeList(causes, (step) => this.#goTo(step)), more ? button("Show earlier commands", extend) : null];
  }

  #historyHeading() {
    const older = this.#commands.value?.older ?? null;
    const listed = this.#lastListed;
    const pages = make("div", { className: "end pages" },
      button("Newer", () => this.#turnPage((listed ?? 0) + COMMANDS_PER_PAGE), { disabled: listed === null }),
      button("Older", () => this.#turnPage(older), { disabled: older === null }));
    return [
      make("div", { className: "bar" }, make("h3", {}, "History"), pages),
      this.#who ? quiet(`“As seen by” filters only the state. Commands are shown in full, including what ${this.#who} cannot see.`) : null,
      this.#refusedStep === null ? null : notice("This page still shows the current state. For the earlier one, run ", copied(`${this.#about.show} --at ${this.#refusedStep}`)),
    ];
  }
}

/** A restore can replace commands, but it starts a new epoch. */
const epochOf = (about) => about.position.split(".")[0];

/** What stands in for an answer without a value. */
function pending({ value, error }) {
  if (value) return null;
  return error ? complaint(error) : quiet("Reading the history …");
}
