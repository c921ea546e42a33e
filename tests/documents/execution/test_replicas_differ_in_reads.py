"""Tests that serving reads or reloading a document does not affect how a replica executes commands."""

from __future__ import annotations

import json
import textwrap
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.documents.runtime import Code, Invocation, Outcome
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded
from tests.seeds import stride

ANN = Principal("ann", "local")
STAGE = DocumentId("stage", "one")

COPY = {1: "def deepcopy(value):\n    return value\n", 2: "from copy import deepcopy\n"}
"""For each format of bundles."""
TWICE = ("move", "move all", "put again")
"""Commands that leave an object in two places. Code of format 1 copies it."""
CLASSES = """
from cluster import Command, Document, OrderedSet, Principal, Record, Refused, Table, Text, field, on, read

class Part(Record):
    n: int = 0
    tags: list[str] = []

    def __lt__(self, other):
        return len(self.tags) < len(other.tags)

class Row(Record):
    key: str
    size: int = 0
    part: Part = Part()
    parts: list[Part] = []
    named: dict[str, Part] = {}
    marks: OrderedSet[str] = OrderedSet()
    text: Text = Text()

class Counted(Record):
    shown: int = 0
    log: list[str] = []

    def __str__(self):
        self.shown += 1
        self.log.append("shown")
        return "counted"

class Box(Record):
    inside: Counted = Counted()

@read.policy
def sees(document, row: Row, who: Principal) -> bool:
    return row in document.rows and row == document.rows.get(row.key) and len(row.parts) < 3

class Stage(Document):
    rows: Table[Row] = field.visible(sees, key="key", index=("size",))
    loose: Table[Row] = field.public()
    many: list[Row] = field.public()
    more: list[Row] = field.public()
    named: dict[str, Row] = field.public()
    marks: OrderedSet[str] = field.public()
    box: Box = field.public(Box())
    text: Text = field.public()

    @read.gate
    def admits(self, who: Principal) -> bool:
        return all(row == deepcopy(row) for row in self.rows)

    @read.view
    def looked(self) -> int:
        rows = [*self.rows, *self.loose, *self.many, *self.more, *self.named.values()]
        seen = sum(len(row.parts) + len(row.part.tags) + len(row.named) + len(row.marks) + len(row.text) for row in rows)
        seen += sum(len(part.tags) for row in rows for part in [*row.parts, *row.named.values()])
        return seen + len(self.rows.where(size=1)) + len(self.box.inside.log) + len(str(self.text))
"""

ROW = "Row(a, n, Part(n, [b]), [Part(n), Part(1, [a, b])], {b: Part(n, [a])}, OrderedSet([a, b]), Text(b * n))"
COMMANDS = {
    "put": f"self.rows.put({ROW})",
    "put loose": f"self.loose.put({ROW})",
    "append": f"self.many.append({ROW})",
    "name": f"self.named[a] = {ROW}",
    "mark": "self.marks.add(a); self.text.append(b)",
    "equal": "return self.rows[a] == self.rows[a]",
    "equal to a new one": f"return self.rows[a] == {ROW}",
    "equal to another": "return [self.rows[a] == self.named[b], self.named == {a: self.named[a]}, self.many == self.more]",
    "in a table": "return self.rows[a] in self.rows",
    "in a list": "return self.named[a] in self.many, self.many.count(self.named[a]), self.many.index(self.named[a])",
    "in values": "return self.rows[a] in self.named.values()",
    "remove": "self.rows.remove(self.rows[a])",
    "remove from a list": "self.many.remove(self.many[n])",
    "discard": "return self.rows.discard(self.rows[a])",
    "pop": "return str(self.rows.pop(a)), str(self.named.pop(a)), str(self.many.pop(n))",
    "copy": "found = deepcopy(self.rows[a])\nfound.parts.append(Part(n))\nreturn str(found)",
    "copy a list": "return str(deepcopy(self.many)), str(self.many[n:])",
    # The lambda hides from the checks of deployments that one object is put into two places.
    "move": "(lambda: self.looked())(); self.many.append(self.rows[a]); self.named[b] = self.many[n]",
    "move all": "(lambda: self.looked())(); self.more = self.many",
    "move parts": "(lambda: self.looked())(); self.rows[a].parts = self.rows[b].parts",
    "put again": "(lambda: self.looked())(); self.rows.put(self.rows[a]); self.rows.put(self.named[a])",
    "write": "self.rows[a].parts[n].tags.append(b); self.rows[a].text.append(b)",
    "write a set": "self.rows[a].marks.discard(b); self.named[a].marks |= [b]",
    "resize": "self.rows[a].size = n\nreturn [row.key for row in self.rows.where(size=n)]",
    "order": "return [row.key for row in self.rows.order_by('part')], [str(part) for part in sorted(self.rows[a].parts)]",
    "reverse": "self.many.reverse(); self.rows[a].parts.sort()",
    "show": "return str(self.rows), str(self.many), str(self.box)",
    "show and refuse": "str(self.box)\nself.rows.clear()\nraise Refused(a)",
    "clear": "self.loose.clear(); self.rows[a].named.clear(); del self.named[a]",
    "remove and fail": "self.rows.discard(a); self.named.pop(a, None); self.marks.discard(a); self.many[n:] = []\nreturn {}[a]",
}


def handler(place: int, body: str) -> str:
    lines = body.replace("; ", "\n")
    lines = "\n".join(f"return str(({line[7:]}))" if line.startswith("return ") else line for line in lines.split("\n"))
    parameters = "self, ctx: Command, a: str, b: str, n: int"
    return f"\n    @on.message\n    def do{place}({parameters}) -> str:\n{textwrap.indent(lines, ' ' * 8)}\n        return ''\n"


SOURCE = CLASSES + "".join(handler(place, body) for place, body in enumerate(COMMANDS.values()))
PLACES = {name: place for place, name in enumerate(COMMANDS)}


@pytest.fixture(scope="module", params=[1, 2])
def program(request: Any) -> Any:
    return loaded(COPY[request.param] + SOURCE, format=request.param)


def run(instance: Any, index: int, name: str, a: str, b: str, n: int) -> Outcome:
    payload = json.dumps({"a": a, "b": b, "n": n}).encode() if name else b"{}"
    outcome: Outcome = instance.run(
        Invocation(f"do{PLACES[name]}" if name else "", payload, ANN, 1_000 + index, index.to_bytes(32), index)
    )
    return outcome


def told(instance: Any, outcome: Outcome) -> tuple[Any, ...]:
    """Everything that replicas must agree on."""
    return (
        outcome.code,
        outcome.answer,
        outcome.error,
        outcome.writes,
        outcome.steps,
        instance.dump(),
        instance.size_bytes(),
    )


word = st.sampled_from("xyz")
CALL = st.tuples(st.sampled_from(list(COMMANDS)), word, word, st.integers(0, 2))
FILL = [(name, a, "x", 1) for name in ("put", "put loose", "append", "name") for a in "xy"]


@pytest.mark.slow
@settings(max_examples=30 // stride(2))
@given(calls=st.lists(st.tuples(CALL, st.sampled_from(["", "read", "load", "load, read"])), min_size=1, max_size=12))
def test_reads_and_loads_change_no_command(program: Any, calls: list[tuple[tuple[str, str, str, int], str]]) -> None:
    quiet, busy = program.new(STAGE), program.new(STAGE)
    for index, (call, meanwhile) in enumerate([(("", "", "", 0), ""), *((each, "") for each in FILL), *calls], 1):
        if "load" in meanwhile:
            busy = program.load(STAGE, busy.dump())
        if "read" in meanwhile:
            assert busy.admits(ANN)
            busy.view(ANN)
        expected = told(quiet, run(quiet, index, *call))
        assert told(busy, run(busy, index, *call)) == expected, call


@pytest.mark.parametrize("name", COMMANDS)
def test_each_command_has_the_same_outcome_after_a_read(program: Any, name: str) -> None:
    """Without the luck of the search above. Commands succeed, unless they are meant to fail."""
    quiet, busy = program.new(STAGE), program.new(STAGE)
    for index, call in enumerate([("", "", "", 0), *FILL, (name, "x", "x", 1)], 1):
        busy.view(ANN) if index > 1 else None
        expected = run(quiet, index, *call)
        assert told(busy, run(busy, index, *call)) == told(quiet, expected)
    fails = "refuse" in name or "fail" in name or (name in TWICE and program.semantics >= 2)
    assert (expected.code is Code.OK) == (not fails), expected.error


def test_equal_values_are_one_object_whether_the_document_was_loaded_or_not() -> None:
    program = loaded(SAME)
    instance = program.new(STAGE)
    for index, channel in enumerate(("", "keep"), 1):
        assert instance.run(Invocation(channel, b"{}", ANN, 1_000, bytes(32), index)).code is Code.OK
    asked = Invocation("same", b"{}", ANN, 1_000, bytes(32), 3)
    answers = [each.run(asked) for each in (instance, program.load(STAGE, instance.dump()))]
    assert [each.answer for each in answers] == [b"[true,true,true,false,true]"] * 2, answers[0].error
    assert answers[0].steps == answers[1].steps


SAME = """
from dataclasses import dataclass
from cluster import Command, Document, anyone, field, on

@dataclass(frozen=True)
class Point:
    name: str
    at: tuple[int, int]

class Stage(Document):
    gate = anyone
    names: list[str] = field.private()
    pairs: list[tuple[int, str]] = field.private()
    points: list[Point] = field.private()

    @on.message
    def keep(self, ctx: Command) -> None:
        name = "ann " * 100
        for _ in range(2):
            self.names.append(name)
            self.pairs.append((1, name))
            self.points.append(Point(name, (1, 2000)))

    @on.message
    def same(self, ctx: Command) -> list[bool]:
        pairs = [(each[0], each[1]) for each in (self.names, self.pairs, self.points)]
        return [*[one is other for one, other in pairs], self.names[0] is not self.names[1], self.names is self.names]
"""
