"""A shard that lost its majority gets from the archive what the survivor had not heard."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cluster.errors import QuorumStands, StaleConfiguration
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.raft.messages import Run
from cluster.restore.catalog import Archive, read_catalog
from cluster.restore.survivors import PORTION_BYTES, portions
from cluster.session.operations import Kind
from tests.pump.archiving.store import Store, add, shard_of, started
from tests.pump.recoveries import names, recover
from tests.pump.world import World
from tests.restore.restored import record


def cut_off(world: World, survivor: NodeId) -> None:
    """From now on the survivor hears nobody."""
    world.cut = {(one, other) for one in world.names for other in world.names if survivor in (one, other) and one != other}


def catch_up(store: Store, survivor: NodeId, lost: list[NodeId]) -> dict[ShardId, int]:
    """Run `moot shards recover --archive`. Returns, by shard, how many entries the archive has added to the survivor's log."""
    plan = recover(store.world, *lost, store=store)
    assert {each.source for each in plan.shards} <= {survivor}
    return {each.shard: each.archived.last_index - each.commit_index for each in plan.shards if each.archived}


@pytest.mark.parametrize("had", ["been cut off", "led, and tells what nobody else had heard", "been started again"])
def test_a_survivor_that_missed_much_gets_it_from_the_archive(had: str) -> None:
    world, store, _ = started()
    store.run(500)
    shard = shard_of(world)
    leader = world.leader_of(shard).name
    survivor = leader if had.startswith("led") else next(name for name in world.names if name != leader)
    lost = [name for name in world.names if name != survivor]
    cut_off(world, survivor)
    if survivor == leader:
        for _ in range(40):
            world.client(survivor).submit(Kind.SEND, "a", "add", {"amount": 1_000})
            world.run(5)
    store.run(2_000)  # until another node leads all shards
    client = world.client(lost[0])
    add(client, store, 30)
    assert client.insist(Kind.CREATE, "later").failure is None
    store.run(500)
    before = {key: record(world, key) for key in ("a", "later")}
    for name in lost:
        world.nodes[name].crash()
    if had.endswith("again"):
        world.nodes[survivor].crash()
        world.nodes[survivor].boot()
    world.run(500)
    pump, archive = world.nodes[survivor].pump, Archive(store, "")
    newest = archive.entries(read_catalog(archive).lines[shard, 0].chain(None)[-1])[-1]
    with pytest.raises(QuorumStands):
        pump.archived_replicas.append(shard, LogIndex(0), newest, world.now_ms)
    pump.recovery.bar(names(*lost))
    with pytest.raises(StaleConfiguration, match="do not follow"):
        pump.archived_replicas.append(shard, LogIndex(0), newest, world.now_ms)
    assert catch_up(store, survivor, lost)[shard] >= 31
    assert catch_up(store, survivor, lost) == {}
    assert {key: record(world, key) for key in ("a", "later")} == before


def test_entries_are_sent_in_portions() -> None:
    half = PORTION_BYTES // 2
    payloads = [b"", b"a" * half, b"b" * half, b"c", b"d" * 3 * half, b""]
    runs = {
        5: Run(LogIndex(5), Term(1), payloads),
        11: Run(LogIndex(11), Term(2), [b""]),
        12: Run(LogIndex(12), Term(2), [b"e"]),
    }
    archive: Any = SimpleNamespace(entries=lambda stretch: [runs[stretch]])
    sent = list(portions(archive, runs))  # type: ignore[arg-type]
    assert [(run.first_index, run.term, len(run.payloads)) for run in sent] == [
        (5, 1, 3),
        (8, 1, 1),
        (9, 1, 1),
        (10, 1, 1),
        (11, 2, 2),
    ]
    assert [payload for run in sent for payload in run.payloads] == [*payloads, b"", b"e"]
