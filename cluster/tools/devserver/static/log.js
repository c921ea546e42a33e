// The commands of the document, and what each principal saw after one of them.

import { about, arrange, ask, byId, make, page, say, whos } from "./parts.js";
import { showText } from "./values.js";

const PAGE_ROWS = 300;

/** The rows by step. Commands never change, so a row is made once. */
let rows = new Map();
let rowsMax = PAGE_ROWS;
let steps = 0;
/** The number of the latest request of each kind. Responses to earlier ones are ignored. */
const latest = { log: 0, past: 0 };

export function beginLog() {
  byId("slider").addEventListener("input", () => {
    const step = Number(byId("slider").value);
    goTo(step < steps ? step : null);
  });
  byId("now").addEventListener("click", () => goTo(null));
  byId("older").addEventListener("click", () => {
    rowsMax += PAGE_ROWS;
    refreshLog();
  });
}

export function clearLog() {
  latest.log++;
  rowsMax = PAGE_ROWS;
  showLog([]);
  byId("log-empty").hidden = true;
  goTo(null);
}

export async function refreshLog() {
  if (page.news.refusal || !page.space) return;
  const mine = ++latest.log;
  try {
    const { commands } = await ask(`/api/log?${about([["last", rowsMax]])}`);
    if (mine === latest.log) showLog(commands);
  } catch (error) {
    if (mine === latest.log) complain(error);
  }
}

const complain = (error) => say(byId("log-problem"), error.message);

function showLog(commands) {
  rows = new Map(commands.map((command) => [command.step, rows.get(command.step) ?? logRow(command)]));
  steps = commands.at(-1)?.step ?? 0;
  arrange(byId("log"), [...rows.values()].reverse());
  say(byId("log-problem"), "");
  byId("log-empty").hidden = steps > 0;
  byId("older").hidden = rows.size === steps;
  markStep();
}

function describeOutcome({ code, answer }) {
  if (code !== "OK") return answer?.name ?? code.toLowerCase();
  return answer === null ? "done" : JSON.stringify(answer);
}

function logRow(command) {
  const outcome = make("td", {}, showText(describeOutcome(command), command.code === "OK" ? "" : "bad"));
  const time = make("td", { className: "quiet" }, new Date(command.time_ms).toLocaleTimeString());
  const row = make("tr", { tabIndex: 0 }, make("td", {}, command.position), make("td", {}, command.sender), messageCell(command), outcome, time);
  row.addEventListener("click", (event) => event.target.closest("button") || goTo(command.step));
  row.addEventListener("keydown", (event) => event.key === "Enter" && event.target === row && goTo(command.step));
  return row;
}

function messageCell({ step, kind, channel, payload, is_cut: isCut }) {
  const name = kind === "send" ? channel : kind;
  const hasParameters = kind !== "upgrade" && payload !== "{}";
  const text = make("code", {}, hasParameters ? `${name} ${payload}` : name);
  if (!isCut) return make("td", {}, text);

  const more = make("button", { type: "button" }, "Show all");
  more.addEventListener("click", async () => {
    try {
      const whole = await ask(`/api/payload?${about([["step", step]])}`);
      text.textContent = `${name} ${whole.payload}`;
      more.remove();
    } catch (error) {
      complain(error);
    }
  });
  text.append("… ");
  return make("td", {}, text, more);
}

/** Shows the views after a command, or with null the current ones. */
export function goTo(step) {
  page.step = step;
  say(byId("log-problem"), "");
  markStep();
  showPast();
}

export async function showPast() {
  const mine = ++latest.past;
  if (page.step === null) {
    for (const viewer of page.viewers) viewer.showThen(undefined);
    return;
  }
  const wanted = JSON.stringify(Object.fromEntries(page.viewers.map((viewer) => [viewer.who, viewer.wanted])));
  try {
    const { views, position, tracebacks } = await ask(`/api/past?${about([["step", page.step], ["arguments", wanted], ...whos()])}`);
    if (mine === latest.past) page.viewers.forEach((viewer, place) => viewer.showThen({ ...views[place], position, tracebacks }));
  } catch (error) {
    if (mine !== latest.past) return;
    goTo(null);
    complain(error);
  }
}

function markStep() {
  const isNow = page.step === null;
  Object.assign(byId("slider"), { disabled: steps === 0, max: Math.max(1, steps), value: page.step ?? steps });
  byId("now").hidden = isNow;
  const label = isNow ? `now (${steps})` : `${page.step} of ${steps}`;
  say(byId("slider-text"), steps ? label : "");
  for (const [step, row] of rows) row.setAttribute("aria-current", String(step === page.step));
}
