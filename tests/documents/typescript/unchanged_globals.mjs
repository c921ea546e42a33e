// Authors import the library into their test runner, which needs the real clock, timers and console.

import assert from "node:assert/strict";

const owners = [globalThis, Math, Object.prototype, String.prototype, Number.prototype, Array.prototype, Date.prototype];
const snapshot = () => owners.map((owner) => Object.entries(Object.getOwnPropertyDescriptors(owner)));

snapshot(); // Node defines some globals on first access
const before = snapshot();
await import("moot-client/document");
assert.deepEqual(snapshot(), before);
