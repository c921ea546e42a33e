// The panels of one viewer: one for the class's own members, and a collapsed one for those of each base class.

import { arrange, byId, make, page } from "./parts.js";
import { show } from "./values.js";

/** The member of a view that lists the IDs of its failures, by the name of the missing value. */
const ERRORS = "-errors";

const panelOf = (element, names) => ({
  names,
  view: element.querySelector(".view"),
  values: element.querySelector(".view > dl"),
  looking: element.querySelector(".looking"),
  forms: element.querySelector(".forms"),
});

export class Panels {
  constructor(viewer) {
    this.viewer = viewer;
    this.own = panelOf(viewer.element, []);
    this.all = [this.own];
    this.container = viewer.element.querySelector(".bases");
    this.notice = viewer.element.querySelector(".notice");
    /** The elements of each member of the view, with its value as text. */
    this.rows = new Map();
  }

  /** Matches the panels to the deployed code. Unchanged panels stay open. */
  update() {
    const bases = Object.entries(page.code.inherited[page.space] ?? {});
    const shape = JSON.stringify(bases);
    if (shape === this.shape) return;
    this.shape = shape;
    this.all = [this.own];
    this.container.replaceChildren();
    for (const [base, names] of bases) {
      const element = byId("base").content.firstElementChild.cloneNode(true);
      element.querySelector("summary code").textContent = base;
      this.container.append(element);
      this.all.push(panelOf(element, names));
    }
  }

  /** Puts the elements of `[name, element]` entries into one part of the panel of each name. */
  fill(part, entries) {
    const ownerOf = (name) => this.all.find((panel) => panel.names.includes(name)) ?? this.own;
    for (const panel of this.all) arrange(panel[part], entries.filter(([name]) => ownerOf(name) === panel).map(([, element]) => element));
  }

  /** Shows a text instead of a view. */
  showNotice(text, traceback = "") {
    this.container.hidden = true;
    this.rows.clear();
    this.fill("values", []);
    this.tell(text, traceback);
  }

  /** tracebacks: those of the view's failures, by ID. */
  showView({ [ERRORS]: errors = {}, ...view }, tracebacks, isLive) {
    const before = this.rows;
    const rowOf = (name, text, content) => {
      if (before.get(name)?.text === text) return before.get(name);
      const className = isLive && before.size ? "changed" : "";
      return { text, elements: [make("dt", {}, name), make("dd", { className }, content())] };
    };
    this.rows = new Map();
    for (const [name, value] of Object.entries(view)) this.rows.set(name, rowOf(name, JSON.stringify(value), () => show(value, this.viewer)));
    for (const [name, id] of Object.entries(errors)) {
      const text = `failed:\n${tracebacks[id] ?? `see the terminal (${id})`}`;
      this.rows.set(name, rowOf(name, text, () => make("pre", { className: "bad" }, text)));
    }

    this.container.hidden = false;
    this.fill("values", [...this.rows].flatMap(([name, { elements }]) => elements.map((element) => [name, element])));
    if (this.own.values.hasChildNodes()) this.tell("");
    else if (this.rows.size) this.tell("All visible values are inherited: open them below.");
    else this.tell(`The document exists, but shows no values to ${this.viewer.who}.`);
  }

  tell(text, traceback = "") {
    if (this.notice.textContent === text + traceback) return;
    this.notice.replaceChildren(make("p", { className: "quiet" }, text));
    if (traceback) this.notice.append(make("pre", { className: "bad" }, traceback));
  }
}
