// Forms that change something. Each shows the `moot` command that the server runs for it, and then what that command printed.

import { copied, make, order, put, step, time } from "./parts.js";

// By the command's exit code: see `Exit` in command_errors.py.
const HEADINGS = {
  done: "Done",
  no: "Not finished",
  usage: "Not run",
  unreachable: "The cluster is unavailable",
  refused: "Refused",
  unknown: "Outcome unknown",
  operator: "Failed",
};
const INVALID = ["INVALID_REQUEST", "INVALID_NAME"];
const NOT_STARTED = [...INVALID, "PERMISSION_DENIED", "UNAUTHENTICATED"];

async function run(action, fields) {
  try {
    return await order("do", action, fields);
  } catch (error) { // the command may have run although its response was lost
    return { outcome: NOT_STARTED.includes(error.reason) ? "usage" : "unknown", output: error.message, next: error.next ?? [] };
  }
}

const result = ({ outcome, output, next }) =>
  make("div", { className: outcome === "done" ? "success" : "complaint", "data-outcome": outcome },
    make("p", {}, make("strong", {}, HEADINGS[outcome]), make("span", { className: "quiet" }, ` at ${time(Date.now())}`)),
    make("pre", {}, output),
    next.length ? step(next) : null);

// Removes the results within `place` that have one of these outcomes, because they no longer hold.
export function clearResults(place, ...outcomes) {
  for (const each of place.querySelectorAll("[data-outcome]")) if (outcomes.includes(each.dataset.outcome)) each.remove();
}

// action: its name in actions.py. fixed: returns the fields that are already known. It is called once, so the form keeps its subject.
// inputs: [field, label, attributes]; a field of JSON has `code`, and one that may stay empty `required: false`.
export function form(action, does, fixed, inputs) {
  const subject = fixed();
  const told = make("div", { className: "told", role: "status" });
  const line = make("p", { className: "next" });
  const button = make("button", { type: "submit" }, does);
  const controls = inputs.map(([name, label, { code, ...attributes }]) => {
    const input = make(code ? "textarea" : "input", { name, rows: code ? 2 : null, autocomplete: "off", autocapitalize: "off", required: true, ...attributes });
    input.spellcheck = false;
    return make("label", { className: `${code ? "wide" : ""} ${attributes.className ?? ""}` }, label, input);
  });
  const element = make("form", { className: "action", "data-own": "", "data-key": JSON.stringify([action, subject]) }, controls, line, make("div", {}, button), told);
  const fields = () => ({ ...subject, ...Object.fromEntries(new FormData(element)) });
  const isRunning = () => button.ariaDisabled === "true"; // a disabled button would lose the focus

  let previews = 0;
  async function preview() {
    const mine = ++previews;
    const shown = element.checkValidity() ? await order("line", action, fields()).catch((error) => error) : {};
    const problem = INVALID.includes(shown.reason) ? shown.message : null; // any other error would outlast its cause
    if (mine === previews) put(line, shown, () => (shown.line ? copied(shown.line) : problem));
  }

  element.addEventListener("input", () => {
    clearResults(told, "done", "usage", "refused");
    preview();
  });
  button.addEventListener("click", (event) => { if (event.detail > 1) event.preventDefault(); });
  element.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (isRunning()) return;
    button.ariaDisabled = "true";
    told.replaceChildren("Running …");
    told.replaceChildren(result(await run(action, fields())));
    button.ariaDisabled = null;
  });
  preview();
  return element;
}

// Only in a plain cluster may somebody say who acts: elsewhere the token does.
export const sender = ["as", "as", { className: "named", placeholder: "you", size: 16, required: false }];
export const reason = ["reason", "reason", { placeholder: "recorded in the history", size: 34 }];

// A panel that builds its forms when it is opened. Like all of the class `changes`, it is hidden in a read-only dashboard.
// key: what its forms apply to. `put` keeps the panel and its input for as long as the key stays the same.
export function opening(title, build, key = title) {
  const place = make("div", {});
  const show = ({ target }) => { if (target.open && !place.hasChildNodes()) place.append(...build()); };
  return make("details", { className: "changes", "data-own": "", "data-key": key, ontoggle: show }, make("summary", {}, title), place);
}
