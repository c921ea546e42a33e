// Forms from JSON Schema. Each part has an element, value() (undefined for "not given"), set(value) and clear().

import { declared, make, problem } from "/parts.js";
import { show } from "/values.js";

function definition(given) {
  return given.$ref ? (declared().$defs[given.$ref.slice("#/$defs/".length)] ?? {}) : given;
}

function nullable(schema) {
  const options = schema.anyOf ?? [];
  return options.length === 2 && options[1].type === "null" ? options[0] : null;
}

const isInteger = (schema) => schema.type === "integer" || (schema.anyOf ?? []).some((each) => each.type === "integer");

function field(name, given, required) {
  const inner = nullable(given);
  const schema = definition(inner ?? given);
  const blank = inner !== null && required ? null : undefined;
  if (schema.format === "blob") return file(name, required, blank, false);
  if (schema.type === "array" && schema.items?.format === "blob") return file(name, required, blank, true);
  if (schema.enum) return choice(name, schema.enum, required, blank, given.default);
  if (isInteger(schema)) return text(name, given, required, blank, { inputMode: "numeric", pattern: "-?[0-9]+", title: "an integer" }, integer);
  if (schema.type === "number") return text(name, given, required, blank, { type: "number", step: "any" }, Number);
  if (schema.type === "boolean") return required && !inner ? checkbox(name) : choice(name, [true, false], required, blank, given.default);
  if (schema.type === "string") return text(name, given, required, blank, hints(schema), String);
  if (schema.type === "object" && schema.properties) return record(name, schema, required && !inner);
  return json(name, schema, required, blank);
}

function integer(typed) {
  const value = Number(typed);
  return Number.isSafeInteger(value) ? value : typed;
}

function hints(schema) {
  if (schema.format === "date-time") return { placeholder: "2030-01-31T12:00:00Z" };
  if (schema.format === "date") return { type: "date" };
  if (schema.format === "duration") return { placeholder: "PT90S" };
  if (schema.format === "decimal") return { placeholder: "9.99", inputMode: "decimal" };
  if (schema.pattern?.includes("@")) return { placeholder: "ben@local" };
  return schema.contentEncoding ? { placeholder: schema.contentEncoding } : {};
}

function text(name, schema, required, blank, attributes, read) {
  const standard = schema.default === undefined || schema.default === null ? "" : String(schema.default);
  const input = make("input", { name, autocomplete: "off", placeholder: standard, ...attributes });
  const numeric = read !== String;
  if (required && numeric && blank === undefined) input.required = true;
  const value = () => (input.value === "" && (!required || numeric || blank === null) ? blank : read(input.value));
  const set = (one) => { input.value = one === undefined || one === null ? "" : String(one); };
  return { element: labelled(name, required, input), value, set, clear: () => set() };
}

function choice(name, values, required, blank, standard) {
  const options = values.map((value, place) => make("option", { value: String(place) }, value === "" ? "(empty)" : String(value)));
  const none = standard === undefined || standard === null ? "–" : `– (${standard})`;
  if (!required || blank === null) options.unshift(make("option", { value: "" }, none));
  const select = make("select", { name }, ...options);
  const value = () => (select.value === "" ? blank : values[Number(select.value)]);
  const set = (one) => { select.value = values.includes(one) ? String(values.indexOf(one)) : select.options[0].value; };
  return { element: labelled(name, required, select), value, set, clear: () => {} };
}

function checkbox(name) {
  const input = make("input", { name, type: "checkbox" });
  const set = (one) => { input.checked = one === true; };
  return { element: labelled(name, true, input), value: () => input.checked, set, clear: () => {} };
}

// files are uploaded when the form is submitted
function file(name, required, blank, many) {
  const input = make("input", { name, type: "file", multiple: many });
  let sent = [];
  const ready = async (document) => { sent = await Promise.all([...input.files].map((one) => document.upload(one))); };
  const value = () => {
    if (many) return sent.length || required ? sent : blank;
    if (sent.length === 0 && required && blank === undefined) throw problem("MISSING", `${name}: choose a file`);
    return sent[0] ?? blank;
  };
  const clear = () => { input.value = ""; sent = []; };
  return { element: labelled(name, required, input), value, set: () => {}, clear, ready };
}

function record(name, schema, required) {
  const parts = Object.entries(schema.properties).map(([each, kind]) => [each, kind.type === "array" || kind.$ref
    ? json(each, kind, (schema.required ?? []).includes(each), undefined)
    : field(each, kind, (schema.required ?? []).includes(each))]);
  const set = make("fieldset", {}, make("legend", {}, name), ...parts.map(([, part]) => part.element));
  const value = () => {
    const found = {};
    for (const [each, part] of parts) {
      const one = part.value();
      if (one !== undefined) found[each] = one;
    }
    return !required && Object.values(found).every((one) => one === "") ? undefined : found;
  };
  const fill = (one) => parts.forEach(([each, part]) => part.set(one?.[each]));
  const ready = (document) => Promise.all(parts.map(([, part]) => part.ready?.(document)));
  return { element: set, value, set: fill, ready, clear: () => parts.forEach(([, part]) => part.clear()) };
}

function json(name, schema, required, blank) {
  const lines = schema.type === "array" && definition(schema.items ?? {}).type === "string";
  const area = make("textarea", { name, placeholder: lines ? "one per line" : schema.type === "array" ? "JSON: [ ]" : "JSON: { }", spellcheck: false });
  const value = () => {
    if (area.value.trim() === "") return required && blank === undefined ? (schema.type === "array" ? [] : {}) : blank;
    if (lines && !area.value.trim().startsWith("[")) return area.value.split("\n").map((line) => line.trim()).filter(Boolean);
    try {
      return JSON.parse(area.value);
    } catch (error) {
      throw problem("NOT_JSON", `${name}: ${error.message}`);
    }
  };
  const set = (one) => { area.value = one === undefined ? "" : JSON.stringify(one); };
  return { element: labelled(name, required, area), value, set, clear: () => set() };
}

const labelled = (name, required, input) => make("label", {}, required ? name : `${name}?`, input);

/** act: takes the parameters, and returns a promise of the answer. */
export function form(viewer, title, description, act, isMain = false) {
  const given = description.parameters ?? { properties: {}, required: [] };
  const parts = Object.entries(given.properties).map(([name, schema]) => [name, field(name, schema, given.required.includes(name))]);
  const button = make("button", { type: "submit", className: isMain ? "go" : "", title: description.description ?? "" }, title);
  const element = make("form", { className: parts.length ? "" : "none-needed", "aria-label": title }, button, ...parts.map(([, part]) => part.element));
  element.addEventListener("submit", async (event) => {
    event.preventDefault();
    button.disabled = true;
    try {
      await Promise.all(parts.map(([, part]) => part.ready?.(viewer.document)));
      const parameters = {};
      for (const [name, part] of parts) {
        const value = part.value();
        if (value !== undefined) parameters[name] = value;
      }
      viewer.tell(title, await act(parameters));
      parts.forEach(([, part]) => part.clear());
    } catch (error) {
      viewer.complain(title, error);
    } finally {
      button.disabled = false;
    }
  });
  return element;
}

// a form for the arguments of one view or the window of one table; an empty field means the default
export function asking(viewer, name, given) {
  const parts = Object.entries(given.properties ?? given).map(([each, schema]) => {
    const part = field(each, schema, false);
    if ((given.required ?? []).includes(each)) part.element.firstChild.textContent = each;
    return [each, part];
  });
  const element = make("form", { "aria-label": `arguments of ${name}` }, make("code", {}, name), ...parts.map(([, part]) => part.element));
  element.addEventListener("change", () => viewer.look());
  element.addEventListener("submit", (event) => { event.preventDefault(); viewer.look(); });
  const value = () => Object.fromEntries(parts.map(([each, part]) => [each, part.value()]).filter(([, one]) => one !== undefined));
  const set = (values) => parts.forEach(([each, part]) => part.set(values?.[each]));
  return { name, element, value, set };
}

// one ask, with a form for the type that its handler takes
export function answering(viewer, waiting) {
  const known = declared().answers[waiting.handler]?.parameters.properties ?? { value: {} };
  const [[name, schema]] = Object.entries(known);
  const part = field(name, schema, true);
  const button = make("button", { type: "submit", className: "go" }, "Answer");
  const until = make("span", { className: "quiet" }, `until ${new Date(waiting.due_ms).toLocaleString()}`);
  const head = make("div", { className: "head" }, make("code", {}, waiting.handler), show(waiting.request), until);
  const element = make("form", { "aria-label": `answer ${waiting.handler}` }, part.element, button);
  element.addEventListener("submit", async (event) => {
    event.preventDefault();
    button.disabled = true;
    try {
      await part.ready?.(viewer.document);
      const value = part.value() ?? null;
      viewer.tell(`answer ${waiting.handler}`, await viewer.document.answer(waiting.ask, value));
    } catch (error) {
      viewer.complain(`answer ${waiting.handler}`, error);
    } finally {
      button.disabled = false;
    }
  });
  return make("div", { className: "ask" }, head, element);
}
