// One principal that looks at the document, with a client of its own.

import { connect } from "/-/moot.js";
import { answering, asking, form } from "/forms.js";
import { Panels } from "/panels.js";
import { byId, declared, formComesFirst, make, page, query } from "/parts.js";
import { show } from "/values.js";

const EVENTS_SHOWN_MAX = 20;
const CLAIMS = {
  description: "Runs the identify handler as if a login had verified these claims",
  parameters: { properties: { email: { type: "string" }, groups: { type: "array", items: { type: "string" } } }, required: [] },
};

export class Viewer {
  /** changed: called when the principal is another one, or looks with other arguments. */
  constructor(who, changed) {
    this.who = who;
    this.changed = changed;
    this.element = byId("viewer").content.firstElementChild.cloneNode(true);
    const find = (name) => this.element.querySelector(`.${name}`);
    this.panels = new Panels(this.element);
    this.events = find("events");
    this.outcome = find("outcome");
    this.asks = find("asks");
    this.position = find("position");
    this.own = find("own");
    this.live = find("live");
    this.asking = [];
    this.waiting = new Map();
    this.state = {};
    this.leave = undefined;
    this.hearing = [];
    this.input = find("who");
    this.input.value = who;
    this.input.addEventListener("change", () => {
      this.who = this.input.value.trim() || "alice";
      this.enter();
      changed();
    });
  }

  /** Connects as this principal. */
  enter() {
    this.client?.close();
    const client = (this.client = connect({ principal: this.who, warnUnsent: false }));
    client.subscribe(() => {
      if (client !== this.client) return;
      if (client.error) this.complain("watch", client.error);
      this.mark();
    });
    this.element.setAttribute("aria-label", this.who);
    this.open();
  }

  /** Shows the document of the page. */
  open() {
    this.leave?.();
    this.leave = undefined;
    this.state = {};
    this.before = {};
    this.wanted = {}; // arguments of views and windows
    this.events.replaceChildren();
    this.events.hidden = true;
    this.document = declared() && this.client.document(`${page.space}/${page.key}`);
    this.follow();
    if (!this.document) {
      this.showNow();
      this.panels.own.forms.replaceChildren();
      this.shape = "";
    }
  }

  /** Follows the document, with the events that the code has now. */
  follow() {
    for (const leave of this.hearing) leave();
    this.hearing = [];
    if (!this.document) return;
    if (formComesFirst()) return this.take();
    this.leave ??= this.document.subscribe(() => this.take());
    this.hearing = Object.keys(declared()?.events ?? {}).map((name) => this.document.on(name, (value) => this.hear(name, value)));
  }

  /** Something was done with the document: perhaps it exists now, or this principal may see it. */
  lookAgain() {
    if (!this.leave) this.follow();
    else if (this.document.error && !formComesFirst()) this.document.subscribe(() => {})();
  }

  mark() {
    const { status } = this.client;
    const isLive = status === "connected";
    this.live.textContent = page.step !== null ? "past" : isLive ? "live" : status;
    this.live.className = `live${page.step !== null ? " past" : isLive ? "" : " off"}`;
  }

  take() {
    const { view } = this.document;
    const error = this.document.error ?? (page.position && formComesFirst() ? { reason: "UNKNOWN_DOCUMENT" } : undefined);
    this.state = { view: error ? null : view, ended: error };
    if (error?.reason === "INVALID_ARGUMENTS") this.document.show((this.wanted = {})); // the new code does not have these views
    this.own.hidden = !this.state.view || !declared().http.some(({ method, path }) => method === "GET" && path === "/");
    this.own.href = `/${page.space}/${encodeURIComponent(page.key)}/?${query({ as: this.who })}`;
    if (this.panels.update()) this.shape = this.askingShape = "";
    if (page.step === null) this.showNow();
    this.showForms();
    this.showArguments();
  }

  hear(name, value) {
    const { epoch, index } = this.document.position;
    this.events.prepend(make("span", { title: `at ${epoch}.${index}` }, `${name} `, JSON.stringify(value)));
    if (this.events.childElementCount > EVENTS_SHOWN_MAX) this.events.lastChild.remove();
    this.events.hidden = false;
  }

  showAsks(asks) {
    page.shown = this;
    const known = JSON.stringify(declared()?.answers);
    if (known !== this.answers) this.waiting.clear();
    this.answers = known;
    const before = this.waiting;
    this.waiting = new Map(asks.map((one) => [one.ask, before.get(one.ask) ?? answering(this, one)]));
    this.asks.hidden = asks.length === 0;
    for (const [id, element] of before) if (this.waiting.get(id) !== element) element.remove();
    for (const element of this.waiting.values()) if (!element.isConnected) this.asks.append(element); // existing forms keep their input
  }

  showArguments() {
    const parts = Object.entries({ ...declared().fields, ...declared().views }).filter(([, one]) => one.arguments);
    const shape = JSON.stringify(parts);
    if (shape !== this.askingShape) {
      this.askingShape = shape;
      this.asking = parts.map(([name, one]) => asking(this, name, one.arguments));
      for (const [{ looking }, made] of this.panels.group(this.asking.map((one) => [one.name, one.element]))) looking.replaceChildren(...made);
    }
    for (const { looking } of this.panels.all) looking.hidden = !looking.hasChildNodes() || !this.state.view;
    const typing = this.asking.some((one) => one.element.contains(document.activeElement));
    if (!typing) this.asking.forEach((one) => one.set(this.wanted[one.name]));
  }

  async look() {
    try {
      const given = this.asking.map((one) => [one.name, one.value()]).filter(([, values]) => Object.keys(values).length > 0);
      const wanted = Object.fromEntries(given);
      await this.document.show(wanted);
      this.wanted = wanted;
      this.changed();
    } catch (error) {
      this.complain("arguments", error);
    }
  }

  showNow() {
    const { view, ended } = this.state;
    const { epoch, index } = this.document?.position ?? {};
    this.position.textContent = view ? `at ${epoch}.${index}` : "";
    this.show(view, ended, true);
    this.mark();
  }

  showThen(then, position) {
    this.position.textContent = `at ${position}`;
    this.show(then.view, then.ended, false);
    this.mark();
  }

  show(view, ended, isLive) {
    page.shown = this;
    this.panels.container.hidden = !view;
    for (const panel of this.panels.all) panel.view.classList.toggle("past", !isLive);
    if (!view) {
      const absent = ended?.reason === "UNKNOWN_DOCUMENT" || ended?.reason === "DOCUMENT_DELETED";
      this.panels.own.view.replaceChildren(make("p", { className: "quiet" }, absent ? `The document ${page.key} does not exist yet: create it below.` : ended ? `${ended.reason}: ${ended.message}` : "…"));
      this.before = {};
      return;
    }
    const first = Object.keys(this.before).length === 0;
    const rows = [];
    const now = {};
    for (const [name, value] of Object.entries(view)) {
      now[name] = JSON.stringify(value);
      const changed = isLive && !first && now[name] !== this.before[name];
      rows.push([name, [make("dt", {}, name), make("dd", { className: changed ? "changed" : "" }, show(value))]]);
    }
    this.before = now;
    for (const [panel, made] of this.panels.group(rows)) panel.view.replaceChildren(make("dl", {}, ...made.flat()));
  }

  showForms() {
    const { view, ended } = this.state;
    const isDenied = ended?.reason === "PERMISSION_DENIED";
    const shape = JSON.stringify([declared(), !view, isDenied]);
    if ((!view && !ended) || shape === this.shape) return; // the forms keep their input
    this.shape = shape;
    const { construct, channels, deletable, identifies } = declared();
    const identifying = identifies ? [form(this, "identify", CLAIMS, (claims) => this.document.identify(claims), isDenied)] : [];
    if (!view) {
      const creating = form(this, "Create the document", construct, (parameters) => this.document.create(parameters), true);
      this.panels.own.forms.replaceChildren(...(isDenied && identifies ? identifying : [creating]));
      return;
    }
    const named = Object.entries(channels).map(([name, one]) => [name, form(this, name, one, (parameters) => this.document.send(name, parameters))]);
    named.push(...identifying.map((made) => ["-identify", made]));
    if (deletable) named.push(["delete", form(this, "delete", {}, () => this.document.delete())]);
    for (const [{ forms }, made] of this.panels.group(named)) {
      const plain = made.filter((each) => each.className === "none-needed");
      const rest = made.filter((each) => each.className !== "none-needed");
      forms.replaceChildren(...rest, ...(plain.length ? [make("div", { className: "plain" }, ...plain)] : []));
    }
  }

  tell(title, answer) {
    this.outcome.hidden = false;
    this.outcome.className = "outcome";
    this.outcome.replaceChildren(make("strong", {}, title), answer === undefined || answer === null ? " done" : ` returned ${JSON.stringify(answer)}`);
  }

  complain(title, error) {
    const { frames } = error.details ?? {};
    this.outcome.hidden = false;
    this.outcome.className = "outcome bad";
    this.outcome.replaceChildren(make("strong", {}, `${title}: ${error.name}`), ` ${error.message}`, ...(frames ? [make("pre", {}, frames)] : []));
  }
}
