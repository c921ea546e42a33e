// Looks closer at a part of the run, and shows details of what is under the pointer or was reached with the arrow keys.
// The page stands without it. `rounded` is the dashboard's (scale.js).

const rows = document.querySelector(".rows");
const ticks = rows.querySelector(".ticks");
const whole = Number(rows.dataset.seconds);
// For each plot its bars: [began, ended, what it is], in seconds and in order.
const details = JSON.parse(document.querySelector("#details").textContent);
const plots = [...rows.querySelectorAll("[data-row]")].map((plot, row) => ({ plot, bars: details[row], at: 0 })).filter(({ bars }) => bars.length);

const added = (parent, tag, className, text = "") => parent.appendChild(Object.assign(document.createElement(tag), { className, textContent: text }));
const tip = added(document.body, "div", "tip");
const chosen = added(rows, "i", "chosen");
const range = added(rows.querySelector(".across"), "i", "range");
tip.ariaHidden = "true"; // the plot says the same to a screen reader

const place = (element, began, ended) => {
  element.style.setProperty("--at", began);
  element.style.setProperty("--for", ended - began);
};

let from = 0, span = whole;
function look(began, seconds) {
  span = Math.min(Math.max(seconds, 0.01), whole);
  from = Math.min(Math.max(began, 0), whole - span);
  rows.style.setProperty("--from", from);
  rows.style.setProperty("--span", span);
  for (const svg of rows.querySelectorAll("svg")) svg.setAttribute("viewBox", `${from} 0 ${span} ${svg.viewBox.baseVal.height}`);
  const step = rounded((span * 70) / ticks.clientWidth);
  ticks.replaceChildren();
  for (let number = Math.ceil(from / step); number * step < from + span - 5 * nearness(); number += 1) place(added(ticks, "b", "", Number((number * step).toFixed(3))), number * step, number * step);
  range.hidden = true;
  hide();
}

const hide = () => { tip.hidden = chosen.hidden = true; };

// Shows a bar beside its place in the row.
function show({ plot, bars }, number) {
  const [began, ended, told] = bars[number];
  tip.textContent = `${told}\nat ${began.toFixed(3)} s, for ${ended - began < 1 ? `${Math.round((ended - began) * 1000)} ms` : `${(ended - began).toFixed(1)} s`}`;
  tip.hidden = chosen.hidden = false;
  plot.append(chosen);
  place(chosen, began, ended);
  const row = plot.getBoundingClientRect(), bar = chosen.getBoundingClientRect();
  tip.style.left = `${Math.max(8, Math.min(Math.max(bar.left, row.left), document.documentElement.clientWidth - tip.offsetWidth - 8))}px`;
  const top = row.bottom + tip.offsetHeight + 8 < window.innerHeight ? row.bottom + 4 : row.top - tip.offsetHeight - 4;
  tip.style.top = `${window.scrollY + top}px`; // it scrolls with its row
}

const nearness = () => (span * 8) / ticks.clientWidth; // 8 pixels

// The bar nearest to a time: of those that last then, the one that began last. Undefined if none is near.
function near(bars, at) {
  let best, least = nearness();
  bars.forEach(([began, ended], number) => {
    const away = Math.max(began - at, at - ended, 0);
    if (away <= least) [best, least] = [number, away];
  });
  return best;
}

// -- the pointer: hovering shows details, dragging looks closer ----------------------------------------------------------

const timeAt = (event) => {
  const axis = ticks.getBoundingClientRect();
  return from + (Math.min(Math.max(event.clientX - axis.left, 0), axis.width) / axis.width) * span;
};
let dragged = null;
const far = (at) => dragged !== null && Math.abs(at - dragged) > nearness();

function point(event) {
  const at = timeAt(event);
  range.hidden = false;
  place(range, Math.min(dragged ?? at, at), Math.max(dragged ?? at, at));
  const row = plots.find(({ plot }) => plot.contains(event.target));
  const number = row && !far(at) ? near(row.bars, at) : undefined;
  if (number === undefined) hide();
  else show(row, (row.at = number));
}
rows.addEventListener("pointerdown", (event) => {
  if (event.button === 0 && event.target.closest(".plot")) dragged = timeAt(event);
  point(event);
});
rows.addEventListener("pointermove", point);
rows.addEventListener("pointerleave", (event) => {
  if (event.pointerType === "touch") return; // a finger that is lifted leaves the details
  range.hidden = true;
  hide();
});
window.addEventListener("pointercancel", () => { dragged = null; });
window.addEventListener("pointerup", (event) => {
  const ended = timeAt(event);
  if (far(ended)) look(Math.min(dragged, ended), Math.abs(ended - dragged));
  dragged = null;
});

// -- the keyboard: one row has the focus, the arrow keys go through its bars and to other rows ------------------------------

function go(row, number) {
  for (const each of plots) each.plot.tabIndex = each === row ? 0 : -1;
  row.at = Math.min(Math.max(number, 0), row.bars.length - 1);
  const [began, ended] = row.bars[row.at];
  if (began < from || began > from + span) look(began - span / 2, span);
  row.plot.focus();
  show(row, row.at);
  row.plot.ariaValueNow = row.at + 1;
  row.plot.ariaValueText = tip.textContent;
}
plots.forEach((row, place) => {
  Object.assign(row.plot, { role: "slider", tabIndex: place ? -1 : 0, ariaLabel: row.plot.dataset.row, ariaValueMin: 1, ariaValueMax: row.bars.length, ariaValueNow: 1, ariaValueText: row.bars[0][2] });
  row.plot.addEventListener("focus", () => { if (row.plot.matches(":focus-visible") && tip.hidden) go(row, row.at); });
  row.plot.addEventListener("blur", hide);
  row.plot.addEventListener("keydown", (event) => {
    const moves = { ArrowLeft: [row, row.at - 1], ArrowRight: [row, row.at + 1], Home: [row, 0], End: [row, row.bars.length], ArrowUp: [plots[place - 1]], ArrowDown: [plots[place + 1]] };
    if (event.key === "Escape") return hide();
    const [to, number] = moves[event.key] ?? [];
    if (!to) return;
    event.preventDefault();
    const now = row.bars[row.at][0];
    go(to, number ?? to.bars.findLastIndex(([began]) => began <= now));
  });
});

const tools = document.querySelector(".tools");
const views = { "zoom in": () => look(from + span / 4, span / 2), "zoom out": () => look(from - span / 2, span * 2), "earlier": () => look(from - span / 2, span), "later": () => look(from + span / 2, span), "whole run": () => look(0, whole) };
for (const [name, view] of Object.entries(views)) added(tools, "button", "", name).addEventListener("click", view);
added(tools, "span", "quiet", "Drag across the chart to zoom in. Use the arrow keys to step through messages.");
new ResizeObserver(() => look(from, span)).observe(ticks);
