// Rejects the truth test of a value that is always true, such as a policy that was not called. JavaScript has no hook for truth, so
// the build passes the conditions of the author's code through these functions (guards.js).

const TAG = Symbol.toStringTag;
const POLICY = "a policy() or `anyone` is always true: call the policy's function, or compare it with undefined";

/** By tag, because `doc` throws if it is asked for an unknown name such as `then`. */
const ALWAYS_TRUE = {
  __proto__: null,
  Policy: POLICY,
  Promise: "a promise is always true, and documents cannot await it: remove `async`",
  AsyncGenerator: "a generator is always true, and documents cannot await it: remove `async`",
  Generator: "a generator is always true: test its values, as in [...generator].some(Boolean)",
};

/** Why testing a value has no effect, or undefined if it has one. */
export function whyAlwaysTrue(value) {
  if (typeof value !== "function") return ALWAYS_TRUE[value?.[TAG]];
  const name = value.name || "check";
  return `the function ${name} is always true: call it, as in ${name}(...), or write ${name} !== undefined if it is optional`;
}

/** Returns a value whose truth is about to be tested. */
export function mootTruth(value) {
  if (value === true || !value || (typeof value !== "function" && !value[TAG])) return value;
  const why = whyAlwaysTrue(value);
  if (why !== undefined) throw new TypeError(why);
  return value;
}

/** Guards the callback of a method such as `filter`, which tests its results. */
export function mootPredicate(callback) {
  if (typeof callback !== "function") return callback; // the method is the author's own
  if (callback === Boolean) return mootTruth;
  /** @this {unknown} */
  return function (value, at, all) { return mootTruth(callback.call(this, value, at, all)); };
}
