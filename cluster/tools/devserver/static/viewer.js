// One principal that looks at the document, with a client of its own.

import { connect } from "/-/moot.js";
import { answering, Forms, looking, sending } from "./forms.js";
import { goTo, showPast } from "./log.js";
import { Panels } from "./panels.js";
import { about, arrange, ask, byId, declared, make, page, problem, query, say } from "./parts.js";

const EVENTS_SHOWN_MAX = 1000;
const ARGUMENTS = "arguments";
const ABSENT = ["UNKNOWN_DOCUMENT", "DOCUMENT_DELETED"];
const CLAIMS = {
  description: "Runs the identify handler as if a login had verified these claims",
  parameters: { properties: { email: { type: "string" }, groups: { type: "array", items: { type: "string" } } }, required: [] },
};

/** Whether a watch would create the document with the defaults of its constructor, before anybody could fill in the form. */
function formComesFirst() {
  const { onMissing, construct } = declared();
  return page.news.epoch === 0 && onMissing === "create" && Object.keys(construct.parameters.properties).length > 0;
}

/**
 * A WebSocket class that opens only while the server has the documents of `cluster`. A client reconnects by itself, and after a
 * restart its watch would create the document again.
 */
const socketTo = (cluster) => class extends WebSocket {
  /** @param {() => void} begin */
  set onopen(begin) {
    super.onopen = async () => {
      const news = await ask(`/api/news?${about()}`).catch(() => ({}));
      if (news.cluster === cluster) begin();
      else page.hurry();
    };
  }
};

export class Viewer {
  /** @type {any} */ client;
  /** @type {any} */ document;
  /** The view at the selected command of the log, if any. @type {any} */
  earlier;
  /** The arguments of views and windows that the document has accepted. */
  wanted = {};
  /** Functions that end the subscriptions to the document and its events. @type {(() => void)[]} */
  subscriptions = [];
  /** The forms for arguments, as `[name, form]`. @type {any[]} */
  argumentForms = [];
  forms = new Forms();
  answerForms = new Forms();
  /** Increases whenever the document or the principal changes, so that late outcomes are ignored. */
  subject = 0;

  /** changed: called when the principal is another one. */
  constructor(who, changed) {
    this.who = who;
    this.element = byId("viewer").content.firstElementChild.cloneNode(true);
    const find = (name) => this.element.querySelector(`.${name}`);
    this.panels = new Panels(this);
    this.events = find("events");
    this.outcome = find("outcome");
    this.asks = find("asks");
    this.position = find("position");
    this.own = find("own");
    this.live = find("live");
    const input = find("who");
    input.value = who;
    input.addEventListener("change", () => {
      this.who = input.value ||= this.who;
      this.close();
      this.forgetOutcome();
      changed();
    });
    this.draw();
  }

  // The connection

  close() {
    this.client?.close();
    this.client = this.document = this.retriedAt = this.earlier = undefined;
    this.subscriptions = [];
    this.wanted = {};
    this.showAsks([]);
    this.draw();
  }

  /** Acts on the page's latest news: connects, adapts to new code, or retries a watch that has ended. */
  follow(isDeployment) {
    if (!declared() || page.news.refusal) return;
    const isNew = !this.client;
    if (isNew) {
      this.forgetOutcome();
      this.client = connect({ principal: this.who, warnUnsent: false, WebSocket: socketTo(page.news.cluster) });
      this.client.subscribe(() => this.draw());
      this.document = this.client.document(`${page.space}/${page.key}`);
    }
    if (isNew || isDeployment) {
      this.outcome.hidden = true;
      this.panels.update();
      this.panels.rows.clear();
      this.mustLook = true;
    }
    if (formComesFirst()) return;
    if (isDeployment || !this.subscriptions.length) this.subscribe();
    else this.lookAgain();
  }

  /** Follows the document, with the events that the code has now. */
  subscribe() {
    for (const leave of this.subscriptions) leave();
    const { document } = this;
    const events = Object.keys(declared().events).map((name) => document.on(name, (value) => this.hear(name, value)));
    this.subscriptions = [...events, document.subscribe(() => this.take())];
  }

  /** Retries a watch that has ended, once for each change of any document, because another one's policy may now admit the principal. */
  lookAgain() {
    const { documents } = page.news;
    if (!this.document.error || this.retriedAt === documents) return;
    this.retriedAt = documents;
    this.document.subscribe(() => {})();
  }

  take() {
    if (this.document?.error?.reason !== "INVALID_ARGUMENTS") return this.draw();
    this.wanted = {}; // a save has changed the views
    this.mustLook = true;
    this.document.show({}).catch(() => {}); // it is also the document's `error`
  }

  hear(name, value) {
    const { epoch, index } = this.document.position;
    this.events.prepend(make("span", { title: `at ${epoch}.${index}` }, `${name} `, JSON.stringify(value)));
    if (this.events.childElementCount > EVENTS_SHOWN_MAX) this.events.lastChild.remove();
  }

  // What it shows

  /** The current view, or the error that there is instead. It has neither while it is unknown. @returns {any} */
  state() {
    if (!this.document) return { ended: declared() && page.news?.refusal };
    if (formComesFirst()) return { ended: this.client.error ?? { reason: "UNKNOWN_DOCUMENT" } };
    const ended = this.client.error ?? this.document.error;
    return ended ? { ended } : { view: this.document.view };
  }

  showThen(earlier) {
    this.earlier = earlier;
    this.draw();
  }

  draw() {
    const now = this.state();
    if (now.ended?.reason === "INVALID_ARGUMENTS") return; // `take` has asked for another view
    if (now.view && this.wasEnded && this.outcome.classList.contains("bad")) this.outcome.hidden = true;
    this.wasEnded = !!now.ended;
    if (!now.view) this.events.replaceChildren();

    const { view, ended } = this.earlier ?? now;
    if (view) this.panels.showView(view, (this.earlier ?? page.news).tracebacks, !this.earlier);
    else this.panels.showNotice(this.explain(ended), ended?.details?.frames);
    for (const panel of this.panels.all) panel.view.classList.toggle("past", !!this.earlier);
    this.drawHead(now.view);
    if (page.isDown) return; // the forms stay, so that the user can read and copy the input
    this.drawForms(now);
    this.drawArguments(now.view);
  }

  /** Why there is no view. */
  explain(ended) {
    if (page.isDown) return "Not connected.";
    if (page.code && !declared()) return "No code is deployed.";
    if (!ended) return "Loading…";
    if (ended.reason === "PERMISSION_DENIED") return `${this.who} may not see this document: ${ended.message}`;
    if (!ABSENT.includes(ended.reason)) return `${ended.reason}: ${ended.message}`;
    if (this.earlier) return "The document did not exist.";
    return `The document “${page.key}” ${page.news.epoch ? "was deleted" : "does not exist yet"}: create it below.`;
  }

  drawHead(view) {
    const { epoch, index } = this.document?.position ?? {};
    const position = this.earlier?.position ?? (view && `${epoch}.${index}`);
    say(this.position, position ? `at ${position}` : "");
    this.element.setAttribute("aria-label", this.who);
    this.own.hidden = !view || !declared().http.some(({ method, path }) => method === "GET" && path === "/");
    this.own.href = `/${page.space}/${encodeURIComponent(page.key)}/?${query({ as: this.who })}`;

    const status = this.client?.status ?? "not connected";
    const connection = status === "connected" ? "live" : status;
    say(this.live, this.earlier ? "past" : connection);
    this.live.classList.toggle("past", !!this.earlier);
    this.live.classList.toggle("off", connection !== "live");
  }

  drawForms({ view, ended }) {
    const forms = [];
    const offer = (name, title, description, act, isMain = false) => {
      const id = JSON.stringify([page.space, name, isMain]);
      forms.push({ name, ...this.forms.get(id, description, () => sending(this, title, description, act, isMain)) });
    };
    const { construct, channels, deletable, identifies } = declared() ?? {};
    const isDenied = ended?.reason === "PERMISSION_DENIED";
    if (view) {
      for (const [name, one] of Object.entries(channels)) offer(name, name, one, (document, values) => document.send(name, values));
      if (deletable) offer("-delete", "delete", {}, (document) => document.delete());
    } else if (ended && this.document && !this.client.error && !isDenied && !page.news.exists) {
      offer("-create", "Create the document", construct, (document, values) => document.create(values), true);
    }
    if (identifies && (view || isDenied)) offer("-identify", "identify", CLAIMS, (document, claims) => document.identify(claims), isDenied);

    forms.sort((one, other) => other.hasFields - one.hasFields); // the buttons without fields share a line
    this.panels.fill("forms", forms.map(({ name, element }) => [name, element]));
  }

  drawArguments(view) {
    const members = view ? Object.entries({ ...declared().fields, ...declared().views }).filter(([, one]) => one.arguments) : [];
    this.argumentForms = members.map(([name, one]) => {
      const id = JSON.stringify([page.space, name, ARGUMENTS]);
      return [name, this.forms.get(id, one.arguments, () => looking(this, name, one.arguments))];
    });
    this.panels.fill("looking", this.argumentForms.map(([name, { element }]) => [name, element]));
    if (view && this.mustLook) this.look();
  }

  async refreshAsks() {
    if (!this.document || !Object.keys(declared().answers).length) return this.showAsks([]);
    const { document } = this;
    // If this fails, the view or the page says why.
    const { asks } = await ask(`/api/asks?${about([["as", this.who]])}`).catch(() => ({ asks: [[]] }));
    if (document === this.document) this.showAsks(asks[0]);
  }

  showAsks(asks) {
    const forms = asks.map((one) => this.answerForms.get(one.ask, declared().answers[one.handler], () => answering(this, one)));
    this.answerForms.keepOnly(asks.map((one) => one.ask));
    arrange(this.asks, forms.map(({ element }) => element));
  }

  // What it does

  /** Asks for the view with the arguments in the forms. */
  async look() {
    this.mustLook = false;
    const { document, subject } = this;
    if (!document) return;
    try {
      const given = await Promise.all(this.argumentForms.map(async ([name, form]) => [name, await form.value()]));
      const wanted = Object.fromEntries(given.filter(([, values]) => Object.keys(values).length > 0));
      if (JSON.stringify(wanted) !== JSON.stringify(this.wanted)) await document.show(wanted);
      if (document !== this.document) return;
      this.wanted = wanted;
      if (this.outcomeTitle === ARGUMENTS) this.outcome.hidden = true;
      if (this.earlier) showPast();
    } catch (error) {
      if (subject === this.subject) this.complain(ARGUMENTS, error);
    }
  }

  /** Runs `act(document)` and shows its outcome. Resolves to whether it succeeded. */
  async perform(title, act) {
    const { document, subject } = this;
    if (page.step !== null) goTo(null); // commands apply to the current state
    this.tell(title, title, " …");
    try {
      if (!document) throw problem("NOT_CONNECTED", "nothing was sent");
      const answer = await act(document);
      if (subject === this.subject) this.tell(title, title, answer === undefined || answer === null ? " done" : ` returned ${JSON.stringify(answer)}`);
      return true;
    } catch (error) {
      if (subject === this.subject) this.complain(title, error);
      return false;
    } finally {
      page.hurry();
    }
  }

  forgetOutcome() {
    this.subject++;
    this.outcome.hidden = true;
    this.outcome.replaceChildren();
  }

  tell(title, heading, text) {
    this.outcomeTitle = title;
    this.outcome.hidden = false;
    this.outcome.className = "outcome";
    this.outcome.replaceChildren(make("strong", {}, heading), text);
  }

  complain(title, error) {
    this.tell(title, `${title}: ${error.name}`, ` ${error.message}`);
    this.outcome.classList.add("bad");
    if (error.details?.frames) this.outcome.append(make("pre", {}, error.details.frames));
  }
}
