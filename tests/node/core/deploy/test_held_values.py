"""Tests for the values that idle documents will hold once they have passed their pending upgrades."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind
from cluster.shard.model.code import deployments
from cluster.shard.model.code.deployments import Plan
from cluster.shard.removed_fields import FieldValueScan
from tests.node.core.alarm_cluster import authored

SOURCE = """
from decimal import Decimal
from cluster import Before, Command, Document, Record, anyone, field, on

class Item(Record):
    {item}
    def fill(self, room) -> None: room.code = 1

def copy(room) -> None: room.code = room.pin
STEPS = (copy,)

class Room(Document, version={version}):
    gate = anyone
    items: list[Item]
    {fields}
"""
PIN, RENAMED = "pin: int = 0", 'code: int = field.public(0, was="pin")'
ADDED = f"{PIN}; code: int = 0"
BOTH = {"code", "Item.code"}


def hook(body: str, fields: str = ADDED) -> str:
    return f"{fields}\n    @on.upgrade(since=1)\n    def up(self, ctx: Command, before: Before) -> None: {body}"


ROW_HOOK = hook("return Item(0, before.pin)").replace("since=1", "since=1, record=Item").replace("None", "Item")
CASES = {
    "renamed": ([(RENAMED, ADDED)], {"code"}),
    "renamed in a record": ([(ADDED, RENAMED)], {"Item.code"}),
    "renamed in between": ([(RENAMED, RENAMED), ("code: int = 0", "code: int = 0")], BOTH),
    "moved by a hook": ([(hook("self.code = before.pin"), PIN)], {"code"}),
    "moved by a method": ([(hook("self.items[0].fill(self)"), PIN)], {"code"}),
    "moved indirectly": ([(hook("STEPS[0](self)"), PIN)], {"code"}),
    "a hook that imports": ([(hook("import math; self.pin = math.floor(1)"), PIN)], {"code"}),
    "constructed by a hook": ([(hook("self.items.append(Item(0, before.pin))"), ADDED)], {"Item.code"}),
    "constructed by a record's hook": ([(ROW_HOOK, ADDED)], {"Item.code"}),
    "added": ([(ADDED, ADDED)], set()),
    "added beside a hook": ([(hook("self.pin = int(Decimal(len(self.items))) + 1"), ADDED)], set()),
    "added after a hook": ([(hook("copy(self)", PIN), PIN), (hook("copy(self)"), ADDED)], set()),
}


def held(*versions: tuple[str, str]) -> frozenset[str]:
    """Search a document that idles on the first version. Each version has the fields of the document and of its record."""
    first, *later = [
        from_source(SOURCE.format(version=version, fields=fields, item=item)).encode()
        for version, (fields, item) in enumerate(versions, 1)
    ]
    world, client = authored("room", first, shards=1, registry=True)
    client.result(Kind.CREATE, "a", space="room")
    world.run(2_000)
    for bundle in later:
        client.deploy("room", bundle)
    world.run(50)
    core = world.leader("a", "room").core
    replica = core.replicas[core.routing.shard_of("room", "a")]
    search = FieldValueScan(core.metadata.space("room"), frozenset(BOTH), Plan(), core.programs)
    while not search.complete:
        search.advance(replica.cache)
    while search.has_upgrades:
        search.check_upgrade()
    return search.found


@pytest.mark.parametrize("case", CASES)
def test_a_field_is_held_if_a_pending_upgrade_may_fill_it(case: str) -> None:
    later, expected = CASES[case]
    assert held((PIN, PIN), *later) == expected


def test_a_rename_that_the_document_has_passed_fills_nothing() -> None:
    assert not held((RENAMED, RENAMED), (RENAMED, RENAMED))


def test_unlisted_code_is_followed_from_where_it_rejoins(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deployments, "DEPLOYMENTS_KEPT_MAX", 2)
    assert held((PIN, PIN), (RENAMED, ADDED), ("code: int = 0", ADDED)) == {"code"}
