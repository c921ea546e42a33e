// Forms that change something. Beside each stands the command of `moot` that does the same: the server runs exactly that.

import { complaint, copied, make, order } from "/parts.js";

// What has the class `changes` is hidden while the page may change nothing: each status says so.
// action: its name in actions.py. fixed: a function that gives the fields that are already known.
// inputs: [field, label, attributes]; a field of JSON has `code`, and one that may stay empty `required: false`.
export function form(action, does, fixed, inputs) {
  const told = make("div", { className: "told", role: "status" });
  const line = make("p", { className: "next" });
  const button = make("button", { type: "submit", disabled: true }, does);
  const controls = inputs.map(([name, label, { code, ...attributes }]) => {
    const input = make(code ? "textarea" : "input", { name, rows: code ? 2 : null, autocomplete: "off", spellcheck: false, required: true, ...attributes });
    return make("label", { className: `${code ? "wide" : ""} ${attributes.className ?? ""}` }, label, input);
  });
  const element = make("form", { className: "action", "data-own": "", "data-key": JSON.stringify([action, fixed()]) }, controls, line, make("div", {}, button), told);
  const fields = () => ({ ...fixed(), ...Object.fromEntries([...element.querySelectorAll("[name]")].map((each) => [each.name, each.value])) });

  let wanted = 0;
  async function preview() {
    const mine = ++wanted;
    if (!element.checkValidity()) { // something is still missing
      line.replaceChildren();
      button.disabled = true;
      return;
    }
    try {
      const { line: command } = await order("line", action, fields());
      if (mine === wanted) line.replaceChildren(copied(command));
      button.disabled = false;
    } catch (error) {
      if (mine === wanted) line.textContent = error.message;
      button.disabled = true;
    }
  }

  element.addEventListener("input", preview);
  element.addEventListener("submit", async (event) => {
    event.preventDefault();
    button.disabled = true;
    told.replaceChildren("Running …");
    try {
      const { told: answer } = await order("do", action, fields());
      told.replaceChildren(make("strong", {}, "Done. "), make("code", {}, JSON.stringify(answer.answer ?? answer)));
    } catch (error) {
      told.replaceChildren(complaint(error));
    }
    button.disabled = false;
  });
  preview();
  return element;
}

// Only in a plain cluster may somebody say who acts: elsewhere the token does.
export const sender = ["as", "as", { className: "named", placeholder: "you", size: 16, required: false }];
export const reason = ["reason", "reason", { placeholder: "recorded in the history", size: 34 }];

// Something that opens when it is needed, because each form asks for its command.
// key: what its forms apply to. `put` keeps the panel and its input for as long as the key stays the same.
export function opening(title, build, key = title) {
  const place = make("div", {});
  const show = ({ target }) => { if (target.open && !place.hasChildNodes()) place.append(...build()); };
  return make("details", { className: "changes", "data-own": "", "data-key": key, ontoggle: show }, make("summary", {}, title), place);
}
