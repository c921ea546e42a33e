"""Tests which log entries of a retired copy the checkers count as history that is yet to be written."""

from types import SimpleNamespace as Stub

import pytest

from chaos.checkers.disk_contents import AppliedCommands, DiskContents, document_in
from cluster.ids import DocumentId
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from tests.node.core.world import tallies


def retired_copy(engine, with_history):
    """A disk on which the log of shard 1 and the history of one document are set aside."""
    shard, aside, stored = keys.history_shard(1), keys.history_shard(keys.aside(1)), {family: {} for family in Family}
    for family in (Family.LOG, Family.HISTORY):
        for key, value in engine.scan(family, shard, keys.history_shard(2)):
            if family is Family.LOG or document_in(family, key).key == with_history:
                moved = aside + key.removeprefix(shard)
                stored[family][moved] = keys.seal(family, moved, keys.unseal(family, key, value))
    return Stub(keys=stored.get, peek=lambda family, key: stored[family].get(key))


@pytest.mark.parametrize(("with_history", "is_pending"), [(None, True), ("earlier", True), ("later", False)])
def test_an_entry_is_pending_until_the_copy_has_applied_a_later_one(with_history, is_pending):
    world, _ = tallies("earlier", "moved", "later", shards=1)
    world.run(200)
    contents = DiskContents(retired_copy(world.nodes["n1"].engine, with_history))
    assert bool(contents.of(DocumentId("tally", "moved"), AppliedCommands()).pending) == is_pending
