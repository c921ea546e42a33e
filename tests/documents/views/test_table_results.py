"""Tests for views, answers and exports whose type is a Table."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.views.exports import read_export
from cluster.ids import Principal
from tests.documents.conftest import loaded

SOURCE = """
from cluster import Command, Document, Record, Table, anyone, field, on, read

class Job(Record):
    number: int
    secret: str = field.private("hidden")

class Jobs(Document):
    gate = anyone
    jobs: Table[Job] = field.public({key})

    @on.message
    def add(self, ctx: Command, number: int) -> Table[Job]:
        self.jobs.put(Job(number))
        return self.jobs

    @read.view
    def again(self) -> Table[Job]:
        return {shown}

    @read.export
    def offered(self) -> Table[Job]:
        return self.jobs
"""


@pytest.mark.parametrize("key", ["", "key='number'"])
def test_a_table_is_shown_as_its_field_is(stage: Callable[..., Any], key: str) -> None:
    jobs = stage(SOURCE.format(key=key, shown="self.jobs"))
    answer, view = jobs.answer("add", number=7), jobs.view()
    assert list(view["jobs"].values()) == [{"number": 7}]
    assert answer == view["again"] == view["jobs"]
    (export,) = jobs.program.declaration.exports
    offered = json.loads(read_export(jobs.instance._evaluator, export, Principal("ann", "acme"), related=True) or b"")
    assert {name: job.number for name, job in export.type.from_json(offered).items()} == dict.fromkeys(view["jobs"], 7)


@pytest.mark.parametrize(("field", "shown"), [("private(", None), ("visible(may_see, ", {"2": {"number": 2}})])
def test_a_result_has_the_rows_that_no_policy_hides(stage: Callable[..., Any], field: str, shown: object) -> None:
    """A private field has no policy. Exports have all rows, with their hidden fields."""
    policy = "@read.policy\n    def may_see(self, job: Job, who: Principal) -> bool: return job.number == 2"
    source = SOURCE.format(key="key='number'", shown="self.jobs").replace("Record, Table", "Principal, Record, Table")
    jobs = stage(source.replace("jobs: Table[Job] = field.public(", f"{policy}\n    jobs: Table[Job] = field.{field}"))
    jobs.answer("add", number=1)
    answer, view = jobs.answer("add", number=2), jobs.view("bob")
    offered = json.loads(jobs.instance.exported("offered", Principal("bob", "acme")))
    assert view.get("jobs") == shown
    rows = {"1": {"number": 1}, "2": {"number": 2}}
    assert view["again"] == answer == (shown or rows)
    assert offered == {name: {**row, "secret": "hidden"} for name, row in rows.items()}


def test_a_list_of_rows_fails_with_the_type_to_declare(stage: Callable[..., Any]) -> None:
    jobs = stage(SOURCE.format(key="", shown="self.jobs.where(number=7)"))
    assert jobs.view()["again"] == {}
    jobs.answer("add", number=7)
    assert "again" not in jobs.view()
    assert "declare list[Job]" in jobs.instance.read_failures()[0].error


def test_code_of_format_2_still_deploys() -> None:
    assert loaded(SOURCE.format(key="", shown="self.jobs"), format=2).declaration.views


def test_a_table_in_a_stored_record_is_shown_without_hidden_fields(stage: Callable[..., Any]) -> None:
    source = SOURCE.format(key="", shown="self.jobs").replace(
        "class Jobs", "class Box(Record):\n    jobs: Table[Job]\n\nclass Jobs"
    )
    jobs = stage(f"""{source}
    boxes: list[Box] = field.public()

    @on.message
    def pack(self, ctx: Command) -> str:
        self.boxes.append(Box([]))
        return self.boxes[0].jobs.name_of(self.boxes[0].jobs.put(Job(7)))
""")
    name = jobs.answer("pack")
    assert jobs.view()["boxes"] == [{"jobs": {name: {"number": 7}}}]
