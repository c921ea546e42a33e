// Checks that `jsonOf` agrees with `JSON.stringify` wherever that loses no data.

import assert from "node:assert/strict";

import { jsonOf } from "../../../cluster/router/static/moot/json.js";

BigInt.prototype.toJSON = function () { return `${this}`; }; // a common polyfill
for (const given of [
  { count: 1, method() {}, marker: Symbol() },
  [new String("tea"), new Number(1), new Boolean(false), 5n],
  [undefined, Array(2)],
  { none: { toJSON: () => null }, omitted: { toJSON() {} }, named: { toJSON: (key) => key } },
  Object.assign(() => {}, { toJSON: () => 1 }),
  { [Symbol.toStringTag]: "Money", cents: 5 },
]) assert.equal(JSON.stringify(jsonOf({ given })), JSON.stringify({ given }));

for (const given of [new Number(NaN), new Date(NaN), Object.assign(new Blob(["tea"]), { path: "a" }), [1].values()])
  assert.throws(() => jsonOf({ given }), /^TypeError: given: /);
