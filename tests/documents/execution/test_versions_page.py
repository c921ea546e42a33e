"""Tests that the samples on the authoring page about versions behave as described."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from cluster.documents.deploy.version_check import check_successor
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Instance, Invocation
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

PAGE = Path(__file__).parents[3] / "docs" / "authoring" / "versions.md"
PLACE, ALICE = DocumentId("note", "one"), Principal("alice", "acme")
FIRST_SHOP = """
import enum

from moot import Command, Document, Record, Table, anyone, field, on


class State(enum.Enum):
    OPEN = "open"
    SENT = "sent"


class Order(Record):
    name: str
    cents: int
    state: State = State.OPEN


class Shop(Document, version=1):
    gate = anyone
    orders: Table[Order] = field.public(key="name")

    @on.message
    def order(self, ctx: Command, name: str, cents: int) -> None:
        self.orders.put(Order(name, cents))
"""


def samples(name: str) -> list[DocumentProgram]:
    """The versions of a class."""
    sources = [block.removeprefix("python\n") for block in PAGE.read_text().split("```") if block.startswith("python\n")]
    return [loaded(source) for source in sources if f"class {name}(Document" in source]


def filled(program: DocumentProgram, channel: str, payload: bytes) -> Instance:
    instance: Instance = program.new(PLACE)
    for index, (name, given) in enumerate([("", b"{}"), (channel, payload)], 1):
        invocation = Invocation(name, program.check(name, given), ALICE, 1_000, bytes(32), index)
        assert instance.run(invocation).code is Code.OK
    return instance


def test_the_samples_form_a_sequence_that_upgrades_a_document() -> None:
    first, second, third = samples("Note")
    check_successor([first], second, clients=first)
    check_successor([second], third, clients=None)
    with pytest.raises(InvalidBundle, match="channel rename was removed"):
        check_successor([second], third, clients=second)
    instance = filled(first, "rename", b'{"name":"two words"}')
    code = first
    for place, after in enumerate((second, third)):
        order = Invocation(UPGRADE_CHANNEL, b"{}", Principal("upgrade", "moot"), 2_000, bytes(32), 3 + place)
        upgraded, outcome = after.upgrade(PLACE, instance.dump(), code, order)
        assert upgraded is not None, outcome.error
        instance, code = upgraded, after
    assert json.loads(instance.view(ALICE)) == {"words": ["two", "words"], "stars": 0}


def test_the_hook_for_a_record_makes_the_new_rows() -> None:
    first, (second,) = loaded(FIRST_SHOP), samples("Shop")
    check_successor([first], second, clients=None)
    order = Invocation(UPGRADE_CHANNEL, b"{}", Principal("upgrade", "moot"), 2_000, bytes(32), 3)
    upgraded, outcome = second.upgrade(PLACE, filled(first, "order", b'{"name":"tea","cents":250}').dump(), first, order)
    assert upgraded is not None, outcome.error
    assert json.loads(upgraded.view(ALICE)) == {"orders": {"tea": {"name": "tea", "euros": 2.5, "state": "open"}}, "open": 1}
