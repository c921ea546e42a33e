// Converts the values that programs send to JSON, as docs/authoring/values.md specifies. `JSON.stringify` alone would silently
// turn NaN into null and a Map into {}.

const DEPTH_MAX = 100; // far deeper than nodes accept, so this only detects cycles

/** Returns a deep copy that consists of JSON values. Throws a TypeError with the path of a value that has no JSON form. */
export function jsonOf(root) {
  const path = [];
  const refuse = (what) => {
    throw new TypeError(`${path.join(".") || "the value"}: ${what} cannot be sent`);
  };
  const member = (value, step) => {
    if (path.push(step) > DEPTH_MAX) refuse("a cycle");
    const json = convert(value);
    path.pop();
    return json;
  };
  const nameOf = (key) => {
    const json = convert(key ?? refuse(`the key ${key}`));
    return typeof json === "string" ? json : JSON.stringify(json);
  };
  const convert = (value, honorsToJSON = true) => {
    const type = typeof value;
    if (type === "string" || type === "boolean" || value === null) return value;
    if (type === "number") return Number.isFinite(value) ? value : refuse(value);
    if (type === "bigint") return Number.isSafeInteger(Number(value)) ? Number(value) : `${value}`;
    if (type !== "object") refuse(type);
    // Invalid dates return null, also those of libraries.
    if (honorsToJSON && typeof value.toJSON === "function") return convert(value.toJSON() ?? refuse(value), false);
    const tag = {}.toString.call(value).slice(8, -1); // unlike `instanceof`, this works across frames
    if (tag === "Set" || tag.endsWith("Array")) return Array.from(value, member);
    if (tag === "Map") {
      const json = Object.fromEntries(Array.from(value, ([key, each]) => [nameOf(key), member(each, nameOf(key))]));
      return Object.keys(json).length < value.size ? refuse("duplicate keys") : json;
    }
    if (tag !== "Object") refuse(tag);
    const defined = Object.entries(value).filter(([, each]) => each !== undefined);
    return Object.fromEntries(defined.map(([name, each]) => [name, member(each, name)]));
  };
  return root === undefined ? root : convert(root);
}
