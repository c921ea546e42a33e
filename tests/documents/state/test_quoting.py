"""Tests that an error message does not quote a value whose text would take unbounded time or stack."""

from __future__ import annotations

import pytest

from cluster.documents.runtime import Code
from cluster.documents.state.quoting import is_quotable
from tests.documents.conftest import Stage

SOURCE = """
from moot import Command, Document, Record, Table, anyone, field, on

class Row(Record):
    name: str

class Quoting(Document):
    gate = anyone
    rows: Table[Row] = field.public(key="name")

    @on.message
    def go(self, ctx: Command, levels: int, width: int) -> None:
        ctx.start(self.fail, levels, width)

    async def fail(self, ctx: Command, levels: int, width: int) -> None:
        value = "core"
        for _ in range(levels):
            value = (value,) * width
        {}
"""


@pytest.mark.parametrize("statement", ["raise ValueError(value)", "await ctx.all(value, value)", "self.rows.order_by(value)"])
def test_only_small_values_are_quoted(statement: str) -> None:
    stage = Stage(SOURCE.format(statement))
    stage.create()
    assert "core" in stage.run("go", levels=2, width=2).error
    for levels, width in ((14, 2), (2000, 1)):
        outcome = stage.run("go", levels=levels, width=width)
        assert outcome.code in (Code.FAILED, Code.BUDGET)
        assert "core" not in outcome.error


def test_a_long_string_counts_each_time_it_occurs() -> None:
    text = "a" * 100_000
    assert is_quotable([text])
    assert not is_quotable([text] * 1000)
