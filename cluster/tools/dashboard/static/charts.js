// Lines over the last five minutes, drawn as SVG. Under each chart are its numbers as a table.

import { make, put, time } from "./parts.js";
import { rounded } from "./scale.js";

const SPAN_MS = 300_000;
const HEIGHT = 150;
const TOP = 18, BOTTOM = 20, LEFT = 4, RIGHT = 4;
const ROW_MS = 15_000;

const svg = (tag, attributes, ...children) => {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
};

export class Chart {
  // lines: [{name, of, form}], each with a dash pattern of its own. floor: the least top of the scale. told: what is in it, in words.
  constructor(title, lines, floor, told) {
    this.lines = lines;
    this.floor = floor;
    this.samples = [];
    this.pointed = null;
    this.legend = make("dl", { className: "legend" });
    this.drawing = svg("svg", { role: "img", "aria-label": `${title} over the last five minutes; the numbers are in the table below` });
    this.numbers = make("div", { className: "scroll", tabIndex: 0, role: "region", "aria-label": `Numbers: ${title}` });
    this.details = make("details", { ontoggle: () => this.showNumbers() }, make("summary", {}, "Data", make("span", { className: "hidden" }, ` for ${title}`)), this.numbers);
    this.element = make("figure", { className: "sheet chart" }, make("figcaption", {}, make("h2", {}, title), make("p", { className: "quiet" }, told)), this.legend, this.drawing, this.details);
    this.drawing.addEventListener("pointermove", (event) => this.point(event.offsetX / this.drawing.clientWidth));
    this.drawing.addEventListener("pointerleave", () => this.point(null));
    new ResizeObserver(() => this.draw()).observe(this.drawing);
  }

  show(samples) {
    this.samples = samples;
    this.draw();
    if (this.details.open) this.showNumbers();
  }

  point(share) {
    this.pointed = share;
    this.draw();
  }

  draw() {
    const width = this.drawing.clientWidth;
    if (!width || !this.samples.length) return;
    const end = this.samples.at(-1).at_ms;
    const highest = Math.max(...this.samples.flatMap((sample) => this.lines.map((line) => line.of(sample) ?? 0)));
    const top = Math.max(this.floor, highest > 0 ? rounded(highest) : 0);
    const x = (sample) => LEFT + (1 - (end - sample.at_ms) / SPAN_MS) * (width - LEFT - RIGHT);
    const y = (value) => TOP + (1 - value / top) * (HEIGHT - TOP - BOTTOM);
    const shown = this.pointed === null ? this.samples.at(-1) : this.nearest(end - (1 - this.pointed) * SPAN_MS);
    const parts = [0.5, 1].flatMap((share) => [
      svg("line", { class: "grid", x1: LEFT, x2: width - RIGHT, y1: y(share * top), y2: y(share * top) }),
      svg("text", { class: "scale", x: LEFT, y: y(share * top) - 3 }, this.lines[0].form(share * top)),
    ]);
    parts.push(svg("line", { class: "base", x1: LEFT, x2: width - RIGHT, y1: y(0), y2: y(0) }));
    [["5 min ago", LEFT, "start"], ["now", width - RIGHT, "end"]].forEach(([text, at, anchor]) =>
      parts.push(svg("text", { class: "scale", x: at, y: HEIGHT - 5, "text-anchor": anchor }, text)));
    this.lines.forEach((line, place) => {
      if (place > 0 && !this.samples.some(line.of)) return; // it would only cover the first line
      let path = "", pen = "M", before = 0;
      for (const sample of this.samples) {
        const value = line.of(sample);
        if (value === null || value === undefined || sample.at_ms - before > 5_000) pen = "M";
        before = sample.at_ms;
        if (value === null || value === undefined) continue;
        path += `${pen}${x(sample).toFixed(1)} ${y(value).toFixed(1)}`;
        if (pen === "M") path += "h.1"; // a single value is a dot
        pen = "L";
      }
      parts.push(svg("path", { class: `line line-${place}`, d: path }));
    });
    if (this.pointed !== null) parts.push(svg("line", { class: "pointer", x1: x(shown), x2: x(shown), y1: TOP, y2: y(0) }));
    this.drawing.setAttribute("viewBox", `0 0 ${width} ${HEIGHT}`);
    this.drawing.replaceChildren(...parts);
    put(this.legend, [shown, this.pointed], () => [...this.lines.flatMap((line, place) => {
      const value = line.of(shown);
      const key = svg("svg", { class: "key", viewBox: "0 0 22 6", "aria-hidden": "true" }, svg("path", { class: `line line-${place}`, d: "M0 3H22" }));
      return [make("div", {}, make("dt", {}, key, line.name), make("dd", {}, value === null || value === undefined ? "–" : line.form(value)))];
    }), make("div", { className: "when quiet" }, this.pointed === null ? "" : time(shown.at_ms))]);
  }

  nearest(at) {
    return this.samples.reduce((best, sample) => (Math.abs(sample.at_ms - at) < Math.abs(best.at_ms - at) ? sample : best));
  }

  showNumbers() {
    if (!this.details.open) return;
    const period = (sample) => Math.floor(sample?.at_ms / ROW_MS); // fixed periods keep the rows the same from second to second
    const rows = this.samples.filter((sample, place) => period(sample) !== period(this.samples[place - 1])).toReversed();
    const cells = (sample) => this.lines.map((line) => make("td", { className: "number" }, line.of(sample) === null || line.of(sample) === undefined ? "–" : line.form(line.of(sample))));
    const head = make("tr", {}, make("th", { scope: "col" }, "at"), this.lines.map((line) => make("th", { scope: "col", className: "number" }, line.name)));
    put(this.numbers, rows, () => make("table", { className: "plain" }, make("thead", {}, head), make("tbody", {}, rows.map((sample) => make("tr", { "data-key": sample.at_ms }, make("th", { scope: "row" }, time(sample.at_ms)), cells(sample))))));
  }
}
