// The commands of the document, what it asks of whom, and what each principal saw earlier.

import { about, ask, byId, declared, make, page, whos } from "/parts.js";

const LOG_SHOWN_MAX = 300;
let logTimer = 0;

/** Reads the log soon, and once for many commands. */
export function scheduleLog() {
  logTimer ||= setTimeout(() => {
    logTimer = 0;
    refreshLog();
    refreshAsks();
  }, 120);
}

export async function refreshAsks() {
  if (!Object.keys(declared()?.answers ?? {}).length) return page.viewers.forEach((viewer) => viewer.showAsks([]));
  try {
    const viewers = page.viewers.filter(({ client }) => !client.error);
    if (!viewers.length) return; // each says why it sees nothing
    const { asks } = await ask(`/api/asks?${about(whos(viewers))}`);
    viewers.forEach((viewer, place) => viewer.showAsks(asks[place]));
  } catch (error) {
    page.viewers[0].complain("questions", error);
  }
}

async function refreshLog() {
  let commands;
  try {
    ({ commands } = await ask(`/api/log?${about()}`));
  } catch (error) {
    byId("slider-text").textContent = error.message;
    return;
  }
  page.steps = commands.length;
  const slider = byId("slider");
  slider.disabled = commands.length === 0;
  slider.max = String(Math.max(1, commands.length));
  if (page.step === null) slider.value = slider.max;
  byId("log-empty").hidden = commands.length > 0;
  byId("log").replaceChildren(...commands.slice(-LOG_SHOWN_MAX).reverse().map(logRow));
  markStep();
}

function logRow(command) {
  const bad = command.code !== "OK";
  const what = command.kind === "send" ? command.channel : command.kind;
  const outcome = bad ? (command.answer?.name ?? command.code.toLowerCase()) : command.answer === null ? "done" : JSON.stringify(command.answer);
  const row = make("tr", { tabIndex: 0 },
    make("td", {}, command.position), make("td", {}, command.sender),
    make("td", {}, make("code", {}, what, command.kind === "upgrade" || command.payload === "{}" || !command.payload ? "" : ` ${command.payload}`)),
    make("td", { className: bad ? "bad" : "" }, outcome), make("td", { className: "quiet" }, new Date(command.time_ms).toLocaleTimeString()));
  row.dataset.step = command.step;
  row.addEventListener("click", () => goTo(command.step));
  row.addEventListener("keydown", (event) => { if (event.key === "Enter") goTo(command.step); });
  return row;
}

export function goTo(step) {
  page.step = step;
  byId("slider").value = String(step);
  showPast();
}

export function backToNow() {
  page.step = null;
  byId("slider").value = byId("slider").max;
  page.viewers.forEach((viewer) => { viewer.before = {}; viewer.showNow(); });
  markStep();
}

let asked = 0;

export async function showPast() {
  markStep();
  const mine = ++asked;
  const wanted = JSON.stringify(Object.fromEntries(page.viewers.map((viewer) => [viewer.who, viewer.wanted])));
  try {
    const then = await ask(`/api/past?${about([["step", page.step], ["arguments", wanted], ...whos()])}`);
    if (mine !== asked || page.step === null) return;
    page.viewers.forEach((viewer, place) => viewer.showThen(then.views[place], then.position));
  } catch (error) {
    page.viewers[0].complain("past", error);
  }
}

function markStep() {
  byId("now").hidden = page.step === null;
  byId("slider-text").textContent = page.steps === 0 ? "" : page.step === null ? `now (${page.steps})` : `${page.step} of ${page.steps}`;
  for (const row of byId("log").children) row.setAttribute("aria-current", String(Number(row.dataset.step) === page.step));
}
