"""Tests for the warnings about code that would read a Table from a message or copy a record that contains one."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.declaration.compatibility import messages_refused
from cluster.errors import InvalidBundle
from tests.documents.conftest import deployed, loaded

SOURCE = """
from cluster import Command, Document, Maybe, Presence, Record, Table, anyone, field, on, read

class Job(Record):
    number: int

class Box(Record):
    jobs: Table[Job]

class Crate(Record):
    box: Box

class Bag(Record):
    jobs: Table[Job] = ()

class Jobs(Document):
    gate = anyone
    jobs: Table[Job] = field.public(key="number")
    {}
"""
TAKES = "@on.message\n    def add(self, ctx: Command, given: {}) -> None: pass"
HEARS = "@on.answer\n    def heard(self, ctx: Command, value: Maybe[Table[Job]]) -> None: pass"
GO = "\n    @on.message\n    def go(self, ctx: Command{}) -> int:\n        {}"
GIVEN = "parameter given: Table[Job] cannot be sent; take a list[Job]"
IN_BOX = "Box.jobs is a Table[Job], which cannot be sent; make it a list[Job]"


@pytest.mark.parametrize(
    ("member", "told"),
    [
        (TAKES.format("Table[Job]"), GIVEN),
        ("@on.construct\n    def make(self, ctx: Command, given: Table[Job]) -> None: pass", GIVEN),
        ("@on.alarm\n    def ring(self, ctx: Command, given: Table[Job]) -> None: pass", GIVEN),
        ("@read.view\n    def size(self, given: Table[Job]) -> int: return 1", GIVEN),
        (TAKES.format("Box"), f"parameter given: {IN_BOX}"),
        (TAKES.format("Crate"), f"parameter given: {IN_BOX}"),
        (TAKES.format("Bag"), "parameter given: Bag.jobs is a Table[Job]"),
        ("@on.message\n    def get(self, ctx: Command) -> Box: return Box([])", f"result: {IN_BOX}"),
        ("@read.view\n    def box(self) -> Box: return Box([])", f"result: {IN_BOX}"),
        ("@read.export\n    def box(self) -> Box: return Box([])", f"result: {IN_BOX}"),
        ("@read.http('/box')\n    def box(self) -> Box: return Box([])", f"result: {IN_BOX}"),
        ("here: Presence[Box] = field.public()", f"`here`, {IN_BOX}"),
        (HEARS.replace("Table[Job]", "Box"), f"parameter value: {IN_BOX}"),
        (HEARS.replace("Table[Job]", "list[Box]"), f"parameter value: {IN_BOX}"),
        (HEARS.replace("Table[Job]", "Box | None"), f"parameter value: {IN_BOX}"),
        (TAKES.format("list[Box]"), f"parameter given: {IN_BOX}"),
        (TAKES.format("Box | None"), f"parameter given: {IN_BOX}"),
        ("@on.message\n    def get(self, ctx: Command) -> list[Box]: return [Box([])]", f"result: {IN_BOX}"),
        ("@read.view\n    def boxes(self) -> dict[str, list[Crate]]: return {}", f"result: {IN_BOX}"),
        ("@read.view\n    def boxes(self) -> Table[Crate]: return []", f"result: {IN_BOX}"),
    ],
)
def test_the_author_is_warned_and_the_rest_of_the_class_works(stage: Callable[..., Any], member: str, told: str) -> None:
    source = SOURCE.format(member + GO.format("", "return 0"))
    (warning,) = loaded(source).unsendable()
    assert told in warning
    if "construct" not in member:
        assert stage(source).answer("go") == 0


@pytest.mark.parametrize(
    ("member", "given"),
    [
        (GO.format(", jobs: Table[Job] = ()", "return len(jobs)"), {}),
        (HEARS + GO.format("", "return 0"), {}),
        ("boxes: list[Box]" + GO.format("", "self.boxes.append(Box([])); return len(self.boxes[0].jobs)"), {}),
        ("here: Presence[Bag] = field.public()" + GO.format("", "return 0"), {}),
    ],
)
def test_valid_uses_cause_no_warning(stage: Callable[..., Any], member: str, given: dict[str, Any]) -> None:
    assert loaded(SOURCE.format(member)).unsendable() == []
    assert stage(SOURCE.format(member)).answer("go", **given) == 0


def test_a_table_returned_by_another_document_is_read_by_its_row_names() -> None:
    heard = loaded(SOURCE.format(HEARS)).declaration.answers["heard"]
    rows = heard.arguments(json.dumps({"ask": "a", "value": {"7": {"number": 7}}}).encode())["value"].value
    assert {name: job.number for name, job in rows.items()} == {"7": 7}


@pytest.mark.parametrize(("old", "new"), [(TAKES.format("Table[Job]"), TAKES.format("list[Job]")), (HEARS, HEARS)])
def test_no_client_is_broken_when_a_table_becomes_something_that_can_be_sent(old: str, new: str) -> None:
    assert messages_refused(loaded(SOURCE.format(old), format=2).declaration, loaded(SOURCE.format(new)).declaration) == []


@pytest.mark.parametrize("member", [TAKES.format("Bag = Bag()"), "bag: Bag = field.public(Bag())"])
def test_a_default_with_a_table_is_a_finding(member: str) -> None:
    with pytest.raises(InvalidBundle, match="a Table cannot be copied"):
        loaded(SOURCE.format(member))


def test_a_list_of_records_with_tables_is_a_result_only_while_it_is_empty(stage: Callable[..., Any]) -> None:
    jobs = stage(SOURCE.format("@on.message\n    def get(self, ctx: Command, n: int) -> list[Box]: return [Box([])] * n"))
    assert jobs.answer("get", n=0) == []
    with pytest.raises(AssertionError):
        jobs.answer("get", n=1)


def test_a_parameter_that_clients_could_send_empty_keeps_its_type() -> None:
    old, new = (loaded(SOURCE.format(TAKES.format(kind))).declaration for kind in ("list[Box]", "int"))
    assert messages_refused(old, new)


def test_an_export_that_contains_a_table_cannot_be_deployed() -> None:
    export = "@read.export\n    def all(self) -> {}: return []"
    with pytest.raises(InvalidBundle, match=r"annotation: export all: Box\.jobs is a Table"):
        deployed(SOURCE.format(export.format("list[Box]")))
    assert deployed(SOURCE.format(export.format("Table[Job]"))).declaration.exports
