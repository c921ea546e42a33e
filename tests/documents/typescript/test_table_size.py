"""Tests `size` of a TypeScript table on a real node, from a plain Node script without a test runner."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.documents.typescript.project import needs_node, project, with_packages

pytestmark = [needs_node, pytest.mark.slow]

DOCUMENT = """
import { anyone, document, int, list, record, str, table } from "moot-client/document";

export const shelf = document({ gate: anyone, state: { rows: table(record("Row", { name: str, text: str }), "name") } });
export const count = shelf.view({ returns: int, run: (doc) => doc.rows.size });
export const apply = shelf.message({
  args: { steps: list(list(str)), text: str },
  returns: list(int),
  run(doc, ctx, { steps, text }) {
    const sizes: number[] = [], rows: any = doc.rows;
    for (const [method, name] of steps) {
      if (method === "size") sizes.push(rows.size);
      else rows[method!](method === "put" ? { name, text } : name);
    }
    return sizes;
  },
});
"""
SCRIPT = """
import assert from "node:assert/strict";
import { simulate } from "moot-client/test";

const ann = (await simulate()).visitor("ann@acme"), screen = await ann.watch(), model = new Set();
async function check(steps, text = "") {
  const sizes = [];
  for (const [method, name] of steps) {
    if (method === "size") sizes.push(model.size);
    else model[method === "put" ? "add" : method](name);
  }
  assert.deepEqual(await ann.send("apply", { steps, text }), sizes, JSON.stringify(steps));
  assert.equal(screen.view.count, model.size);
}

let seed = 1;
const pick = (choices) => choices[(seed = (seed * 48271) % 2147483647) % choices.length];
const methods = "put put put put delete delete has size size size values clear".split(" ");
for (let round = 0; round < 200; round++) {
  await check(Array.from({ length: 6 }, () => [pick(methods), pick(["a", "a", "b", "b", ""])]));
}
// The table outgrows the limit on one read, so `size` fails if it reads the rows.
for (let row = 0; row < 24; row++) await check([["put", `${row}`], ["size"]], "x".repeat(50_000));
console.log("done");
"""


def test_size_follows_every_change_without_reading_the_rows(tmp_path: Path) -> None:
    folder = project(with_packages(tmp_path), "shelf", DOCUMENT)
    (folder / "script.mjs").write_text(SCRIPT)
    environment = os.environ | {"MOOT": str(Path(sys.executable).with_name("moot"))}
    done = subprocess.run(["node", "script.mjs"], cwd=folder, env=environment, capture_output=True, text=True, timeout=200)
    assert (done.returncode, done.stdout) == (0, "done\n"), done.stderr
