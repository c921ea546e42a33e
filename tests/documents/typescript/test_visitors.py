"""Tests that the visitors of `moot-client/test` send the same requests as pages, and report failures that pages do not."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from cluster.tools.projects.npm_package import NAME, write_package
from tests.documents.typescript.project import needs_node
from tests.simulate.tickets import TICKETS

DOCUMENT = """from datetime import timedelta
from moot import Command, Document, anyone, field, on, read
class Note(Document):
    gate = anyone
    text: str = field.public("x")
    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.text = text
        ctx.after(timedelta(seconds=1), self.ring)
    @on.alarm
    def ring(self, ctx: Command) -> None:
        raise ValueError("no bell")
    @read.view
    def first(self) -> str:
        return self.text[0]
"""
SCRIPT = """import assert from "node:assert/strict";
import { assertHidden, simulate } from "moot-client/test";

setTimeout(() => process.exit(1), 90_000); // the kit does not keep Node.js running
const note = await simulate(), ann = note.visitor("ann@acme"), screen = await ann.watch();
await assert.rejects(ann.send("write", { text: NaN }), TypeError);
await ann.send("write", { text: "" });
await assert.rejects(ann.view(), /do not receive them: first.*IndexError/s);
assert.throws(() => screen.view, /do not receive them: first.*IndexError/s);
await ann.send("write", { text: "😀".slice(0, 1) });
assert.deepEqual(screen.view, { text: "\\ufffd", first: "\\ufffd" });
await note.advance(1000);
await note.now();

const writes = (viewer) => async (text) => {
  const note = await simulate();
  await note.visitor(viewer).watch();
  await note.visitor("ann@acme").send("write", { text });
};
const options = { secrets: ["one", "two"], viewer: "bob@acme" };
await assert.rejects(assertHidden(writes("bob@acme"), options), /field: +.text.*handler: +write by ann@acme/s);
await assert.rejects(assertHidden(writes("cat@acme"), options), /bob@acme received nothing/);
await assert.rejects(assertHidden(() => writes("bob@acme")("one"), options), /same states/);
process.exit(0);
"""
QUERIES = """import assert from "node:assert/strict";
import { assertHidden, simulate } from "moot-client/test";

const bob = (await simulate()).visitor("bob@acme");
const page = await bob.find("Tickets/mine"), measures = await bob.aggregate("Tickets");
assert.deepEqual([page, page.complete, measures, measures.complete], [{ rows: [], next: "" }, true, {}, true]);

async function write(text) {
  const ticket = await simulate();
  await ticket.visitor("bob@acme").view();
  await ticket.visitor("ann@acme").send("write", { owner: "bob@acme", text });
}
await assert.rejects(assertHidden(write, { secrets: ["fraud", "loyal"], viewer: "bob@acme" }), /searchable words/);
"""


SCOPED = """import assert from "node:assert/strict";
import { simulate } from "moot-client/test";

const score = await simulate({ team: "acme", number: 3 }, { key: "acme" }), acme = { where: { team: "acme" } };
assert.deepEqual(await score.visitor("ann@acme").aggregate("Scores/total", acme), { total: 3 });
await assert.rejects(score.visitor("eve@acme").aggregate("Scores/total", acme), /access denied/);
"""
SCORES = """from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

class Result(Record):
    team: str
    number: int

class Score(Document):
    gate = anyone
    saved: Result = field.private()

    @on.construct
    def begin(self, ctx: Command, team: str, number: int) -> None:
        self.saved = Result(team, number)

    @read.policy
    def is_ann(self, who: Principal) -> bool:
        return who.agent == "ann"

    @read.export
    def result(self) -> Result:
        return self.saved

class Scores(Aggregate, source=Score.result):
    gate = anyone
    total = measure.sum("number", scope="team", allow=Score.is_ann)
"""


def run_script(tmp_path, document, script):
    write_package(tmp_path / "node_modules" / NAME)
    (tmp_path / "note.py").write_text(document)
    (tmp_path / "pyproject.toml").write_text('[tool.moot]\ndocument = "note.py"\n')
    (tmp_path / "visit.mjs").write_text(script)
    environment = os.environ | {"MOOT": str(Path(sys.executable).with_name("moot"))}
    done = subprocess.run(["node", "visit.mjs"], cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr
    return done


@needs_node
def test_queries_report_completeness_and_searchable_secrets_are_found(tmp_path: Path) -> None:
    run_script(tmp_path, TICKETS, QUERIES)


@needs_node
def test_a_visitor_queries_a_scoped_measure(tmp_path: Path) -> None:
    run_script(tmp_path, SCORES, SCOPED)


@needs_node
def test_each_failure_is_reported_once_and_a_lone_surrogate_can_be_sent(tmp_path: Path) -> None:
    done = run_script(tmp_path, DOCUMENT, SCRIPT)
    assert done.stderr.count("IndexError") == 1
    assert done.stderr.count("ValueError: no bell") == 2, "each write has set an alarm"
