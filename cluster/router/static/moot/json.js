// Converts the values that programs send to JSON, as docs/authoring/values.md specifies. `JSON.stringify` alone would silently
// turn NaN into null and a Map into {}.

const DEPTH_MAX = 100; // far deeper than nodes accept, so this only detects cycles
const BOXES = ["String", "Number", "Boolean", "BigInt"];

/** Returns a deep copy that consists of JSON values. Throws a TypeError with the path of a value that has no JSON form. */
export function jsonOf(root) {
  const path = [];
  const refuse = (what) => {
    throw new TypeError(`${path.join(".") || "the value"}: ${what} cannot be sent`);
  };
  const member = (value, step, isProperty) => {
    if (path.push(step) > DEPTH_MAX) refuse("a cycle");
    const json = convert(value, isProperty);
    path.pop();
    return json;
  };
  const nameOf = (key) => {
    const json = convert(key ?? refuse(`the key ${key}`));
    return typeof json === "string" ? json : JSON.stringify(json);
  };
  const scalar = (value, isProperty) => {
    const type = typeof value;
    if (type === "string" || type === "boolean") return value;
    if (type === "number") return Number.isFinite(value) ? value : refuse(value);
    if (type === "bigint") return Number.isSafeInteger(Number(value)) ? Number(value) : `${value}`;
    return isProperty ? undefined : refuse(type); // a property without data is omitted
  };
  const convert = (given, isProperty) => {
    const value = typeof given?.toJSON === "function" ? given.toJSON(`${path.at(-1) ?? ""}`) : given;
    if (value === null) return Number.isNaN(given?.valueOf?.()) ? refuse(given) : value; // invalid dates, also those of libraries
    if (Object(value) !== value || typeof value === "function") return scalar(value, isProperty);
    const tag = {}.toString.call(value).slice(8, -1); // unlike `instanceof`, this works across frames
    if (BOXES.includes(tag)) return scalar(value.valueOf());
    if (tag === "Set" || tag.endsWith("Array")) return Array.from(value, (each, at) => member(each ?? null, at));
    if (tag === "Map") {
      const json = Object.fromEntries(Array.from(value, ([key, each]) => [nameOf(key), member(each, nameOf(key))]));
      return Object.keys(json).length < value.size ? refuse("duplicate keys") : json;
    }
    const entries = Object.entries(value);
    // Built-in classes such as File keep their data outside their properties.
    if (tag !== "Object" && (tag in globalThis || !entries.length)) refuse(tag);
    return Object.fromEntries(entries.map(([name, each]) => [name, member(each, name, true)]).filter(([, json]) => json !== undefined));
  };
  return root === undefined ? root : convert(root);
}
