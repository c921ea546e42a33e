// The HTTP request that a route receives. The node sends an array for a name that the query or form repeats.

import { call } from "./current.js";
import { BadRequest, form } from "./document.js";
import { bare } from "./values.js";

/** Gives each repeated name of a dictionary its single value, or makes reading it an error. Returns the function that lists values. */
function withRepeated(fields, accessor) {
  const lists = new Map();
  for (const name in fields) {
    const values = fields[name];
    if (!Array.isArray(values)) continue;
    lists.set(name, values);
    const get = () => {
      throw new BadRequest(`the request has ${values.length} values for '${name}': send one, or read all with ${accessor}('${name}')`);
    };
    // A form sends a hidden input before a checkbox, so that the name is never missing.
    if (values.slice(0, -1).every((value) => value === "")) fields[name] = values.at(-1);
    else Object.defineProperty(fields, name, { get });
  }
  return (name) => lists.get(name)?.slice() ?? (Object.hasOwn(fields, name) ? [fields[name]] : []);
}

function withoutForm() {
  throw new TypeError("formAll() needs a route with `body: form`");
}

/** The request of the current call, for a route with this type of body. */
export function requestOf({ body }) {
  const { http } = /** @type {any} */ (call.request);
  http.body = body.read(http.body);
  http.queryAll = withRepeated(bare(http.query), "queryAll");
  http.formAll = body === form ? withRepeated(http.body, "formAll") : withoutForm;
  return http;
}
