// The panels of one viewer: one for the class's own members, and a collapsed one for those of each base class.

import { byId, page } from "/parts.js";

const panelOf = (element, names) => ({
  names,
  view: element.querySelector(".view"),
  looking: element.querySelector(".looking"),
  forms: element.querySelector(".forms"),
});

export class Panels {
  constructor(element) {
    this.own = panelOf(element, []);
    this.all = [this.own];
    this.container = element.querySelector(".bases");
  }

  /** Matches the panels to the deployed code, and returns whether they changed. Unchanged panels stay open. */
  update() {
    const bases = Object.entries(page.code?.inherited[page.space] ?? {});
    const shape = JSON.stringify(bases);
    if (shape === this.shape) return false;
    this.shape = shape;
    this.all = [this.own];
    this.container.replaceChildren();
    for (const [base, names] of bases) {
      const element = byId("base").content.firstElementChild.cloneNode(true);
      element.querySelector("summary code").textContent = base;
      this.container.append(element);
      this.all.push(panelOf(element, names));
    }
    return true;
  }

  /** Groups `[name, value]` entries by the panel of each name, as `[panel, values]` for every panel. */
  group(entries) {
    const groups = new Map(this.all.map((panel) => [panel, []]));
    for (const [name, value] of entries) groups.get(this.all.find((panel) => panel.names.includes(name)) ?? this.own).push(value);
    return groups;
  }
}
