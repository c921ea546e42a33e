// The forms of one viewer: for messages, for the arguments of views, and for answers to asks.
// What the user has entered stays until it has been sent, even if a save changes the form or removes it for a while.

import { field, inputsOf, typedIn, valuesOf } from "./fields.js";
import { declared, make } from "./parts.js";
import { show } from "./values.js";

const pathOf = (input) => `${input.closest("fieldset")?.name ?? ""}.${input.name}`;

/** Copies the user's input, also if the parameter has changed its type. */
function copyInput(from, to) {
  const typed = typedIn(from);
  if (to.type === "file") to.files = from.files;
  else if (to.type === "checkbox") to.checked = typed === "true";
  else if (to.options) to.selectedIndex = Math.max(0, [...to.options].findIndex((option) => option.text === typed));
  else to.value = typed;
}

/** The forms of a viewer, which are made again only when their schema changes. */
export class Forms {
  /** By ID: the form, its schema as text, and the latest input for each parameter that it has had. */
  known = new Map();

  get(id, schema, build) {
    const shape = JSON.stringify([schema, declared().$defs]);
    const before = this.known.get(id);
    if (before?.shape === shape) return before.form;

    const form = build();
    const inputs = before?.inputs ?? new Map();
    for (const input of inputsOf(form.element)) {
      const earlier = inputs.get(pathOf(input));
      inputs.set(pathOf(input), input);
      if (!earlier) continue;
      copyInput(earlier, input);
      if (earlier === document.activeElement) queueMicrotask(() => input.focus()); // once it is in the page
    }
    form.element.addEventListener("reset", () => {
      for (const [path, input] of inputs) if (input.form !== form.element) inputs.delete(path);
    });
    this.known.set(id, { form, shape, inputs });
    return form;
  }

  /** Forgets all forms but these. */
  keepOnly(ids) {
    for (const id of this.known.keys()) if (!ids.includes(id)) this.known.delete(id);
  }
}

/** Makes a form run `act(document)`, one submission at a time. It is reset after a success, unless the user has typed on. */
function submitWith(element, viewer, title, act) {
  const draft = () => JSON.stringify(inputsOf(element).map(typedIn));
  element.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (element.ariaBusy) return;
    element.ariaBusy = "true";
    const sent = draft();
    const isDone = await viewer.perform(title, act);
    element.ariaBusy = null;
    if (isDone && draft() === sent) HTMLFormElement.prototype.reset.call(element); // a parameter named `reset` hides the method
  });
}

/** act: takes the document and the parameters, and returns a promise of the answer. */
export function sending(viewer, title, description, act, isMain) {
  const { properties, required } = description.parameters ?? { properties: {}, required: [] };
  const fields = Object.entries(properties).map(([name, schema]) => [name, field(name, schema, required.includes(name))]);
  const button = make("button", { type: "submit", className: isMain ? "go" : "", title: description.description ?? "" }, title);
  const element = make("form", { "aria-label": title }, button, ...fields.map(([, one]) => one.element));
  submitWith(element, viewer, title, async (document) => act(document, await valuesOf(fields, document)));
  return { element, hasFields: fields.length > 0 };
}

/** A form for the arguments of one view or the window of one table. An empty field means the default. */
export function looking(viewer, name, given) {
  const fields = Object.entries(given.properties ?? given).map(([each, schema]) => {
    const one = field(each, schema, false);
    if ((given.required ?? []).includes(each)) one.element.firstChild.textContent = each;
    return [each, one];
  });
  const element = make("form", { "aria-label": `arguments of ${name}` }, make("code", {}, name), ...fields.map(([, one]) => one.element));
  element.addEventListener("change", () => viewer.look());
  element.addEventListener("submit", (event) => {
    event.preventDefault();
    viewer.look();
  });
  return { element, value: () => valuesOf(fields) };
}

/** One ask, with a form for the type that its handler takes. */
export function answering(viewer, { ask, handler, request, due_ms: dueMs }) {
  const [[name, schema]] = Object.entries(declared().answers[handler]?.parameters.properties ?? { value: {} });
  const answer = field(name, schema, true);
  const until = make("span", { className: "quiet" }, `until ${new Date(dueMs).toLocaleString()}`);
  const head = make("div", { className: "head" }, make("code", {}, handler), show(request, viewer), until);
  const form = make("form", { "aria-label": `answer ${handler}` }, answer.element, make("button", { type: "submit", className: "go" }, "Answer"));
  submitWith(form, viewer, `answer ${handler}`, async (document) => document.answer(ask, (await answer.value(document)) ?? null));
  return { element: make("div", { className: "ask" }, head, form) };
}
