// The options that each declaration and each method of `ctx` accepts. Types are not checked before deployment, so a misplaced
// option would otherwise be dropped silently.

import { call } from "./current.js";

const ROUTE = ["args", "body", "returns", "allow", "run"], ALARM = ["id"];

/** The option names of each function. A test compares them with document.d.ts. */
export const OPTIONS = {
  document: ["state", "gate", "guests", "visible", "add", "version", "space", "onMissing", "listing", "deleteAfter"],
  table: ["latest"],
  record: [],
  construct: ["args", "run"],
  adopt: ["run"],
  message: ["args", "returns", "allow", "run"],
  alarm: ["args", "run"],
  answer: ["value", "run"],
  view: ["args", "returns", "run"],
  personal: ["args", "returns", "run"],
  event: ["fields", "to"],
  export: ["returns", "to", "run"],
  link: ["key", "run"],
  links: ["keys", "run"],
  presence: ["value", "to"],
  connect: ["run"],
  disconnect: ["run"],
  get: ["args", "returns", "allow", "run"],
  post: ROUTE,
  put: ROUTE,
  patch: ROUTE,
  "delete(path)": ROUTE,
  delete: ["run"],
  webhook: ["body", "run"],
  upgrade: ["record", "before", "run"],
  aggregate: ["gate", "measures"],
  "measure.top": ["by", "lowest"],
  "measure.index": ["of"],
  "space().message": ["args", "returns"],
  "ctx.after": ALARM,
  "ctx.every": ALARM,
  "ctx.at": ALARM,
  "ctx.cron": [...ALARM, "zone"],
  "ctx.send": ["then", "within", "onMissing"],
  "ctx.emit": [],
};

const POLICY_NAME = /^(to$|only$|allow|deny|gate|polic|visib|privat|hid[de]|secret|audience|recipient|viewers|permi|access|auth(?!ors?$))/i;
const TAKES_WHO = /^[^)]*\bwho\d*\b/; // esbuild may append a number to a name

/** Whether an option was probably meant to restrict access. `anyone` restricts nothing. */
function looksLikePolicy(name, value) {
  return POLICY_NAME.test(name) ? !value?.anyone : typeof value === "function" && TAKES_WHO.test(value);
}

/** Reports the options that the function `what` does not accept, and returns `options`. */
export function checked(what, options) {
  for (const name in options) {
    if (OPTIONS[what].includes(name) || options[name] === undefined) continue;
    const isPolicy = looksLikePolicy(name, options[name]), known = OPTIONS[what].join(", ") || "none";
    const reason = `${what} has no option \`${name}\`${isPolicy ? ", so this policy would protect nothing" : ""} (its options: ${known})`;
    if (call.request === undefined) globalThis.mootUnknownOption?.(reason, isPolicy); // only the build has this function
    else if (isPolicy || globalThis.mootIsStrictEdition) throw new TypeError(reason);
    else call.log.push(reason);
  }
  return options;
}
