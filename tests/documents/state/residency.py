"""Runs commands on documents that stay in memory and on documents that are reloaded."""

from __future__ import annotations

import textwrap
from typing import Any

from cluster.documents.runtime import Code, Invocation, Outcome
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

ANN = Principal("ann", "local")
STAGE = DocumentId("stage", "one")
SOURCE = """
import dataclasses
from cluster import Blob, Command, Document, OrderedSet, Record, Refused, Table, Text, anyone, field, on

class Row(Record):
    key: str
    state: str = "new"

{classes}

class Stage(Document):
    gate = anyone
    {declared}

    @on.message
    def first(self, ctx: Command) -> None:
{first}

    @on.message
    def second(self, ctx: Command) -> str:
{second}
"""


def code_of(declared: str, first: str, second: str, classes: str = "", format: int = 2) -> Any:
    """A class with one field and two handlers, whose statements are parted by semicolons."""
    first, second = (textwrap.indent(body.replace("; ", "\n"), " " * 8) for body in (first, second))
    return loaded(SOURCE.format(classes=classes, declared=declared, first=first, second=second), format=format)


def run(instance: Any, channel: str) -> Outcome:
    index = ("", "first", "second").index(channel) + 1
    outcome: Outcome = instance.run(Invocation(channel, b"{}", ANN, 1_000, index.to_bytes(32), index))
    return outcome


def after_first(code: Any) -> Any:
    instance = code.new(STAGE)
    for channel in ("", "first"):
        outcome = run(instance, channel)
        assert outcome.code is Code.OK, outcome.error
    return instance


def agreed(code: Any) -> Outcome:
    """The outcome of the second command, which must not depend on whether the document was loaded before."""
    running = after_first(code)
    results = []
    for instance in (running, code.load(STAGE, running.dump())):
        outcome = run(instance, "second")
        results.append((outcome.code, outcome.answer, outcome.steps, outcome.writes, instance.dump(), instance.size_bytes()))
        assert instance.size_bytes() == code.load(STAGE, instance.dump()).size_bytes()
    assert results[0] == results[1]
    return outcome
