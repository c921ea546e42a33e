// Splices of long texts: `node --test splice.test.js`, in a folder of test_library.py.

import assert from "node:assert/strict";
import { test } from "node:test";

import { splice } from "./node_modules/moot-client/document/splice.js";
import { spliced } from "./node_modules/moot-client/patch.js";

/** As pages apply it. */
const made = (before, { at, delete: removed, insert }) => spliced(before, at, removed, insert);

test("only what is new is sent", () => {
  assert.deepEqual(splice("hello", "hello, world"), { at: 5, delete: 0, insert: ", world" });
  assert.deepEqual(splice("a b c", "a c"), { at: 2, delete: 2, insert: "" });
  assert.deepEqual(splice("\u{1f600}x\u{1f601}", "\u{1f600}y\u{1f601}"), { at: 1, delete: 1, insert: "y" });
});

test("a splice makes the new text of the old one, also where only half of a character differs", () => {
  const letters = ["a", "b", "\u{1f600}", "\u{1f601}", "\u{20600}", "é"];
  let seed = 1;
  const below = (stop) => (seed = (seed * 48271) % 2147483647) % stop;
  const text = () => Array.from({ length: below(6) }, () => letters[below(letters.length)]).join("");
  for (let run = 0; run < 5000; run++) {
    const before = text(), now = text();
    assert.equal(made(before, splice(before, now)), now, JSON.stringify([before, now]));
  }
});
