"""A shard that lost its majority gets from the archive what the survivor had not heard."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cluster.archive.logs import decode_log, encode_log
from cluster.archive.names import LOGS
from cluster.errors import ArchiveDamaged, QuorumStands, StaleConfiguration
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.placement.recovery import ShardRecovery
from cluster.raft.messages import Run
from cluster.restore.catalog import Archive, read_catalog
from cluster.restore.survivors import PORTION_BYTES, newer_entries, portions
from cluster.session.operations import Kind
from tests.pump.archiving.store import SHARD, Store, add, shard_of, started
from tests.pump.recoveries import names, planned, recover
from tests.pump.world import World
from tests.restore.restored import record
from tests.restore.test_catalog import CLUSTER, Bucket


def cut_off(world: World, survivor: NodeId) -> None:
    """From now on the survivor hears nobody."""
    world.cut = {(one, other) for one in world.names for other in world.names if survivor in (one, other) and one != other}


def catch_up(store: Store, survivor: NodeId, lost: list[NodeId]) -> dict[ShardId, int]:
    """Append what the archive has, as `moot shards recover` does. Returns how many entries were sent for each shard."""
    archive, world = Archive(store, ""), store.world
    catalog, pump = read_catalog(archive), world.nodes[survivor].pump
    sent: dict[ShardId, int] = {}
    for each in planned(world, *lost).shards:
        for run in portions(archive, newer_entries(archive, catalog, each)):
            replica = pump.recovery.append(each.shard, each.recovered, run, world.now_ms)
            world.run_until(lambda replica=replica, last=run.last_index: replica.applied >= last)
            sent[each.shard] = sent.get(each.shard, 0) + len(run.payloads)
    return sent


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
        pump.recovery.append(shard, LogIndex(0), newest, world.now_ms)
    pump.recovery.bar(names(*lost))
    with pytest.raises(StaleConfiguration, match="do not follow"):
        pump.recovery.append(shard, LogIndex(0), newest, world.now_ms)
    assert 31 <= catch_up(store, survivor, lost)[shard] <= 36, "not what it has already"
    assert catch_up(store, survivor, lost) == {}
    recover(world, *lost)
    assert {key: record(world, key) for key in ("a", "later")} == before


def test_a_gap_between_the_survivor_and_the_archive_is_named() -> None:
    world, store, client = started()
    survivor, lost = world.names[2], world.names[:2]
    cut_off(world, survivor)
    store.run(2_000)
    add(client, store, 30)
    store.run(500)
    shard = shard_of(world)
    found = {name: decode_log(name, store.objects[name], "") for name in store.names(LOGS)}
    newest = max(piece.first for pieces in found.values() for piece, *_ in pieces if piece.shard == shard)
    for name, pieces in found.items():
        store.objects[name] = encode_log("", 1, [each for each in pieces if each[0].shard != shard or each[0].first == newest])
    for name in lost:
        world.nodes[name].crash()
    world.run(500)
    world.nodes[survivor].pump.recovery.bar(names(*lost))
    with pytest.raises(ArchiveDamaged, match=f"the entries of shard {shard} from {newest} on, and {survivor} is only sure"):
        catch_up(store, survivor, lost)


def survivor(last_index: int, commit_index: int = 0) -> ShardRecovery:
    """A replica of shard 1 whose log ends there."""
    ends, known = LogIndex(last_index), LogIndex(commit_index)
    return ShardRecovery(SHARD, NodeId("n3"), ReplicaId(9), Term(9), Term(1), ends, known, (), ())


def idle() -> Bucket:
    """An archive that has entry 9 of shard 1 as the last one, in an old object. The newest only say how far the shard is."""
    bucket = Bucket()
    for day in range(6):
        bucket.log(10 * day + 1, 10 * day + 10, 0, day=day)
    bucket.base(50, 50, shard=0, day=5)
    bucket.log(1, 9, node="n2")
    bucket.base(9, 9)
    bucket.log(10, 9, day=5)
    return bucket


def test_who_has_the_last_entry_of_an_idle_shard_needs_nothing_from_the_archive() -> None:
    """Also after a restart, when a replica does not know what is committed."""
    archive = Archive(idle(), CLUSTER)
    catalog = read_catalog(archive)
    assert not catalog.whole
    assert newer_entries(archive, catalog, survivor(9)) == []


def test_older_objects_may_have_what_a_survivor_of_an_idle_shard_lacks() -> None:
    archive = Archive(idle(), CLUSTER)
    with pytest.raises(ArchiveDamaged, match="the entries of shard 1 from 10 on, and n3 is only sure of those up to 5"):
        newer_entries(archive, read_catalog(archive), survivor(7, commit_index=5))
    (found,) = newer_entries(archive, read_catalog(archive, whole=True), survivor(7, commit_index=5))
    assert (found.first, found.last) == (7, 9)


def test_without_a_base_at_its_end_only_who_knows_an_idle_shard_to_be_committed_needs_nothing() -> None:
    bucket = Bucket()
    bucket.base(5, 5)
    bucket.log(10, 9)
    archive = Archive(bucket, CLUSTER)
    assert newer_entries(archive, read_catalog(archive), survivor(9, commit_index=9)) == []
    with pytest.raises(ArchiveDamaged, match="only sure of those up to 8"):
        newer_entries(archive, read_catalog(archive), survivor(9, commit_index=8))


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
