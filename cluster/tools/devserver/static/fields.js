// The inputs of forms, made from JSON Schema.
//
// Each field has an `element`, and `value(document)`, which is undefined for "not given". A field with files uploads them to the
// document, so values may be promises.

import { declared, make, problem } from "./parts.js";

const definition = (given) => (given.$ref ? (declared().$defs[given.$ref.slice("#/$defs/".length)] ?? {}) : given);
const isInteger = (schema) => schema.type === "integer" || (schema.anyOf ?? []).some((each) => each.type === "integer");
const labelled = (name, required, input) => make("label", {}, required ? name : `${name}?`, input);

function nullable(schema) {
  const options = schema.anyOf ?? [];
  return options.length === 2 && options[1].type === "null" ? options[0] : null;
}

/** The inputs inside an element. */
export const inputsOf = (element) => [...element.querySelectorAll("input, select, textarea")];

/** What the user has entered in an input, as text. It is empty for an input in its initial state. */
export function typedIn(input) {
  if (input.type === "checkbox") return input.checked ? "true" : "";
  if (input.options) return input.selectedIndex > 0 ? input.selectedOptions[0].text : "";
  return input.value;
}

export function field(name, given, required) {
  const inner = nullable(given);
  const schema = definition(inner ?? given);
  const blank = inner !== null && required ? null : undefined;
  if (schema.format === "blob") return file(name, required, blank, false);
  if (schema.type === "array" && schema.items?.format === "blob") return file(name, required, blank, true);
  if (schema.enum) return choice(name, schema.enum, required, blank, given.default);
  if (isInteger(schema)) return text(name, given, required, blank, { inputMode: "numeric", pattern: "-?[0-9]+", title: "an integer" }, integer);
  if (schema.type === "number") return text(name, given, required, blank, { inputMode: "decimal", title: "a number" }, number);
  if (schema.type === "boolean") return required && !inner ? checkbox(name) : choice(name, [true, false], required, blank, given.default);
  if (schema.type === "string") return text(name, given, required, blank, hints(schema), String);
  if (schema.type === "object" && schema.properties) return record(name, schema, required && !inner, blank);
  return json(name, schema, required, blank);
}

/** The values of `[name, field]` entries as an object, without those that are not given. */
export async function valuesOf(fields, document) {
  const entries = await Promise.all(fields.map(async ([name, one]) => [name, await one.value(document)]));
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

// Other text is sent as it is: the document decides whether it is a number.
const integer = (typed) => (typed.trim() && Number.isSafeInteger(Number(typed)) ? Number(typed) : typed);
const number = (typed) => (typed.trim() && Number.isFinite(Number(typed)) ? Number(typed) : typed);

function hints(schema) {
  if (schema.format === "date-time") return { placeholder: "2030-01-31T12:00:00Z" };
  if (schema.format === "date") return { type: "date" };
  if (schema.format === "duration") return { placeholder: "PT90S" };
  if (schema.format === "decimal") return { placeholder: "9.99", inputMode: "decimal" };
  if (schema.pattern?.includes("@")) return { placeholder: "ben@local" };
  return schema.contentEncoding ? { placeholder: schema.contentEncoding } : {};
}

function text(name, schema, required, blank, attributes, read) {
  const input = make("input", { name, autocomplete: "off", placeholder: String(schema.default ?? ""), ...attributes });
  const numeric = read !== String;
  input.required = required && numeric && blank === undefined;
  const value = () => (input.value === "" && (!required || numeric || blank === null) ? blank : read(input.value));
  return { element: labelled(name, required, input), value };
}

function choice(name, values, required, blank, standard) {
  const options = values.map((value, place) => make("option", { value: String(place) }, value === "" ? "(empty)" : String(value)));
  const none = standard === undefined || standard === null ? "–" : `– (${standard})`;
  if (!required || blank === null) options.unshift(make("option", { value: "" }, none));
  const select = make("select", { name }, ...options);
  return { element: labelled(name, required, select), value: () => (select.value === "" ? blank : values[Number(select.value)]) };
}

function checkbox(name) {
  const input = make("input", { name, type: "checkbox" });
  return { element: labelled(name, true, input), value: () => input.checked };
}

function file(name, required, blank, many) {
  const input = make("input", { name, type: "file", multiple: many });
  const value = async (document) => {
    const sent = await Promise.all([...input.files].map((one) => document.upload(one)));
    if (many) return sent.length || required ? sent : blank;
    if (sent.length === 0 && required && blank === undefined) throw problem("MISSING", `${name}: choose a file`);
    return sent[0] ?? blank;
  };
  return { element: labelled(name, required, input), value };
}

function record(name, schema, required, blank) {
  const fields = Object.entries(schema.properties).map(([each, kind]) => {
    const isRequired = (schema.required ?? []).includes(each);
    const mayRecur = kind.type === "array" || kind.$ref || nullable(kind)?.$ref;
    return [each, mayRecur ? json(each, kind, isRequired, isRequired && nullable(kind) ? null : undefined) : field(each, kind, isRequired)];
  });
  const element = make("fieldset", { name }, make("legend", {}, required ? name : `${name}?`), ...fields.map(([, one]) => one.element));
  if (!required) for (const input of inputsOf(element)) input.required = false;
  return { element, value: (document) => (required || inputsOf(element).some(typedIn) ? valuesOf(fields, document) : blank) };
}

function json(name, schema, required, blank) {
  const isList = schema.type === "array";
  const hasLines = isList && definition(schema.items ?? {}).type === "string";
  const shape = isList ? "JSON: [ ]" : "JSON: { }";
  const area = make("textarea", { name, placeholder: hasLines ? "one per line" : shape, spellcheck: false });
  const empty = isList ? [] : {};
  const value = () => {
    if (area.value === "") return required && blank === undefined ? empty : blank;
    if (hasLines && !/^\[\s*["\]]/.test(area.value)) return area.value.replace(/\n$/, "").split("\n");
    try {
      return JSON.parse(area.value);
    } catch (error) {
      throw problem("NOT_JSON", `${name}: ${error.message}`);
    }
  };
  return { element: labelled(name, required, area), value };
}
