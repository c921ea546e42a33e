"""Tests that every committed entry is archived across leader changes, and that no log is truncated before then."""

from __future__ import annotations

from copy import copy
from itertools import pairwise
from types import SimpleNamespace

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.node.core.archiving import logs
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.erasures import notes_of
from cluster.node.core.archiving.uploads import Uploads
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.raft.config import RaftConfig
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Run
from cluster.shard.archive.logs import LogPart, decode_log
from cluster.shard.archive.names import CODE, DAY_MS, LOGS, day_of
from cluster.shard.archive.objects import semantics_of
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.model.entries import SEMANTICS, Entry, encode_entry
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.keys import log_entry
from tests.node.core import moving
from tests.node.core.archiving.store import SMALL, Store, add, leader_of, shard_of, started
from tests.node.core.world import SimulatedNode, World
from tests.seeds import thinned
from tests.shard.apply.operations import erase, with_forgotten_secret
from tests.shard.parts import SHARD

pytestmark = pytest.mark.slow

FROM_DISK = RaftConfig(invariants_checked=True, tail_bytes_max=0)
"""No log entries stay in memory."""


def check_no_gap(store: Store) -> None:
    """The archive has every entry that the leader of tally/a has applied."""
    shard = shard_of(store.world)
    assert sorted(store.entries(shard)) == list(range(1, leader_of(store.world, shard).core.replicas[shard].applied + 1))


@pytest.mark.extended
def test_all_entries_are_archived_without_a_gap() -> None:
    world, store, client = started()
    add(client, store, 50)
    store.run(500)
    check_no_gap(store)
    leader = world.leader("a")
    assert leader.core.archiver.lag_ms(world.now_ms) == 0
    store.run(60_000)
    client.submit(Kind.SEND, "a", "add", {"amount": 1})
    world.run(40)
    assert 0 < leader.core.archiver.lag_ms(world.now_ms) <= 40, "the age of what is lacking, not of the last object"


def test_an_idle_cluster_uploads_nothing() -> None:
    _, store, client = started()
    add(client, store, 3)
    store.run(500)
    before = dict(store.objects)
    store.run(5_000)
    assert store.objects == before


def test_a_replica_that_missed_the_archive_position_learns_it_later(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would keep the log of an idle shard for ever."""
    monkeypatch.setattr(logs, "ROLL_CALL_MS", 20_000.0)
    world, store, client = started()
    add(client, store, 3)
    store.run(500)
    shard = shard_of(world)
    holds = [node.core.replicas[shard].archive for node in world.holders(shard)]
    known = {hold.archived for hold in holds}
    assert len(known) == 1
    for hold in holds:
        if hold is not leader_of(world, shard).core.replicas[shard].archive:
            hold.archived = ArchiveProgress()
    store.run(20_500)
    assert {hold.archived for hold in holds} == known


def test_leaders_periodically_announce_the_archive_position_of_idle_shards(monkeypatch: pytest.MonkeyPatch) -> None:
    """So nobody has to read the whole archive to find out that a shard has nothing newer."""
    monkeypatch.setattr(logs, "ROLL_CALL_MS", 20_000.0)
    world, store, client = started()
    add(client, store, 3)
    store.run(500)
    before = set(store.objects)
    store.run(20_000)
    new = [piece for name in store.objects.keys() - before for piece in decode_log(name, store.objects[name], "")]
    with_forgotten_secret = {part.shard: (part.last, runs) for part, runs in new}
    assert with_forgotten_secret == {shard: (leader_of(world, shard).core.replicas[shard].applied, []) for shard in (0, 1, 2)}
    assert all(leader_of(world, shard).core.archiver.lag_ms(world.now_ms) == 0 for shard in (0, 1, 2))


def test_no_step_scans_all_shards_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node may lead ten thousand."""
    world, store, client = started()
    add(client, store, 3)
    store.run(500)
    monkeypatch.setattr(logs, "ROLL_CALL_MS", 20_000.0)
    leader = leader_of(world, shard_of(world))
    led = sum(replica.serves for replica in leader.core.replicas.values())
    shipper, later_ms = leader.core.archiver._logs, world.now_ms + 40_000
    shipper.deadline_ms = later_ms
    steps = [len(shipper._pieces)]
    while not leader.core.archiver.uploads.outgoing:
        shipper.tick(later_ms, world.wall_ms, lambda: True)
        steps.append(len(shipper._pieces))
    assert max(steps) == led
    assert all(after - before <= 1 for before, after in pairwise(steps))


def test_no_entry_is_archived_twice_under_load() -> None:
    """Reading takes several steps, and meanwhile all shards go on."""
    world, store, _ = started()
    store.run(500)
    leader = leader_of(world, shard_of(world))
    led = [replica for replica in leader.core.replicas.values() if replica.serves]
    assert len(led) > 1
    shipper, later_ms = leader.core.archiver._logs, world.now_ms + 1_000
    shipper.deadline_ms = later_ms
    for replica in led:
        replica.archive.archived = ArchiveProgress()  # as if nothing had arrived yet
    while not leader.core.archiver.uploads.outgoing:
        for replica in led:
            shipper.look_at(replica, later_ms)
        shipper.tick(later_ms, world.wall_ms, lambda: True)
    (upload,) = leader.core.archiver.uploads.outgoing
    shipped = [part.shard for part, _ in decode_log("", upload.encode(), "")]
    assert sorted(shipped) == sorted(replica.id for replica in led)


@pytest.mark.parametrize(("change", "shipped"), [({}, [(1, 5)]), ({"cut": 3}, [(1, 2)]), ({"recovered": (2,)}, [(1, 2)])])
def test_a_part_ends_at_a_discontinuity_in_the_log(change: dict[str, object], shipped: list[tuple[int, int]]) -> None:
    """Reading takes several steps. Meanwhile the log can be cut, because the archive is too late, or the shard recovers."""
    raft = SimpleNamespace(
        snapshot=SimpleNamespace(index=0),
        configuration=SimpleNamespace(lineage=Lineage(), inherited=0),
        entries=lambda first, last, bytes_max: [Run(first, 1, [b""])],
    )
    hold = SimpleNamespace(archived=ArchiveProgress())
    isolations = SimpleNamespace(for_archive=lambda run: run)
    replica = SimpleNamespace(id=SHARD, archive=hold, serves=True, settled=5, raft=raft, isolations=isolations)
    uploads, arrived = Uploads(), []
    calls = (lambda parts, *_: arrived.extend(parts), lambda *_: None)
    shipper = logs.LogShipper(
        NodeId("n1"),
        1,
        SimpleNamespace(log_version=SEMANTICS - 1),
        b"",
        {SHARD: replica},
        uploads,
        *calls,
        0,
        1000,
        lambda _, wall_ms: wall_ms,
        lambda codes: True,
    )
    shipper.look_at(replica, 0)
    for step in range(10):
        if step == 2:
            raft.snapshot.index = change.get("cut", 0)
            raft.configuration.lineage = Lineage(change.get("recovered", ()))
        shipper.tick(0, 0, lambda: True)
    (upload,) = uploads.take()
    assert [(part.first, part.last) for part, _ in decode_log("", upload.encode(), "")] == shipped
    assert semantics_of(upload.encode()) == SEMANTICS - 1


def test_a_new_leader_resumes_where_its_predecessor_stopped() -> None:
    """Followers cut their logs too, so they must know what the archive still lacks."""
    world, store, client = started()
    shard = shard_of(world)
    add(client, store, 30)
    store.away = True
    add(client, store, 60)
    first = leader_of(world, shard)
    for node in world.nodes.values():
        assert node.core.replicas[shard].raft.snapshot.index <= node.core.replicas[shard].archive.archived.through
    first.crash()
    store.run(3_000)
    store.away = False
    survivor = world.client(next(name for name in world.names if world.nodes[name].up))
    add(survivor, store, 30)
    store.run(1_500)
    check_no_gap(store)


def test_logs_are_truncated_once_archived() -> None:
    world, store, client = started()
    add(client, store, 60)
    shard = shard_of(world)
    assert all(node.core.replicas[shard].raft.snapshot.index > 16 for node in world.nodes.values())


@pytest.mark.extended
def test_a_long_store_outage_causes_only_a_gap() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, backlog_bytes=2_000))
    shard = shard_of(world)
    add(client, store, 10)
    store.away = True
    add(client, store, 100)
    leader = leader_of(world, shard)
    assert leader.core.archiver.uploads.trouble == "away"
    assert leader.core.archiver.lag_ms(world.now_ms) > 1_000
    assert all(node.core.replicas[shard].raft.snapshot.index > 60 for node in world.nodes.values())
    store.away = False
    store.run(5_000)
    found = store.entries(shard)
    applied = leader.core.replicas[shard].applied
    assert applied in found
    assert set(range(1, applied + 1)) - found.keys(), "entries were cut before they could be shipped"
    assert leader.core.archiver.uploads.trouble == ""


def test_an_idle_shard_whose_whole_log_was_truncated_gets_a_base_when_the_store_is_back() -> None:
    """No entry is left to show the gap."""
    world, store, client = started(ArchiveConfig(every_ms=100, backlog_bytes=2_000))
    shard = shard_of(world)
    add(client, store, 10)
    store.away = True
    add(client, store, 40)
    leader = leader_of(world, shard)
    replica = leader.core.replicas[shard]
    leader.core.replica_set.save_records(shard)
    store.run(100)
    for _ in range(2):  # as once a day, and every few seconds on a disk that is short of room
        replica.compactor.cut_old_log(world.now_ms, leader.core._turn)
        store.run(100)
    assert replica.raft.snapshot.index == replica.applied
    store.away = False
    store.run(5_000)
    assert leader.core.archiver.lag_ms(world.now_ms) == 0
    assert replica.archive.archived.base == replica.applied
    assert read_catalog(Archive(store, leader.core.context.cluster_id.hex())).sources()[0][shard].last == replica.applied


def rot_newest(node: SimulatedNode, shard: ShardId) -> None:
    """Damage the last entry of a log on disk."""
    node.engine.corrupt(Family.LOG, log_entry(shard, node.core.replicas[shard].applied), b"rotten")


def with_entries_to_ship() -> tuple[World, Store, ShardId, SimulatedNode]:
    """A shard and its leader, which reads its log from disk. The archive is away and lacks the last entries."""
    world, store, client = started(raft=FROM_DISK)
    shard = shard_of(world)
    store.run(500)
    store.away = True
    add(client, store, 5)
    return world, store, shard, leader_of(world, shard)


def test_the_next_leader_archives_entries_that_a_leader_cannot_read() -> None:
    """The log lacks what the replica has acknowledged, so it is replaced."""
    world, store, shard, leader = with_entries_to_ship()
    before = leader.core.replicas[shard].replica
    rot_newest(leader, shard)
    store.away = False
    store.run(5_000)
    assert leader.core.replicas[shard].replica > before
    add(world.client(), store, 1)
    store.run(500)
    check_no_gap(store)


def test_a_leader_with_an_unreadable_log_stays_until_the_others_can_replace_it() -> None:
    """While a node is down, its shard would have no majority any more."""
    world, store, shard, leader = with_entries_to_ship()
    before = leader.core.replicas[shard].replica
    away = next(node for node in world.holders(shard) if node is not leader)
    away.crash()
    store.run(3_000)
    add(world.client(leader.name), store, 1)
    rot_newest(leader, shard)
    store.away = False
    store.run(5_000)
    assert leader.core.replicas[shard].serves
    assert leader.core.replicas[shard].replica == before
    away.boot()
    store.run(5_000)
    assert leader.core.replicas[shard].replica > before
    check_no_gap(store)


def test_the_only_copy_of_a_log_is_truncated_where_it_is_unreadable() -> None:
    world = World(1, shards=1, core=CoreConfig(archive=ArchiveConfig(every_ms=100)), compaction=SMALL, raft=FROM_DISK)
    client, store = world.start(), Store(world)
    assert client.insist(Kind.CREATE, "a").failure is None
    store.run(500)
    store.away = True
    add(client, store, 5)
    replica = leader_of(world, SHARD).core.replicas[SHARD]
    lost = replica.applied
    rot_newest(leader_of(world, SHARD), SHARD)
    store.away = False
    add(client, store, 40)
    store.run(2_000)
    assert replica.serves
    assert lost not in store.entries()
    assert replica.applied in store.entries()
    assert store.bases()[-1][0].point > lost


def test_an_upload_in_flight_counts_as_archive_lag() -> None:
    """Also if nothing came after it."""
    world, store, client = started()
    store.run(500)
    store.away = True
    add(client, store, 1)
    store.run(2_000)
    shard = shard_of(world)
    assert leader_of(world, shard).core.archiver.lag_ms(world.now_ms) >= 2_000
    leader_of(world, shard).crash()
    world.run_until(lambda: any(node.up and node.core.replicas[shard].serves for node in world.nodes.values()))
    assert leader_of(world, shard).core.archiver.lag_ms(world.now_ms) >= 2_000, "the next leader knows it, too"


def test_a_restarted_node_uploads_no_entry_again() -> None:
    world, store, client = started()
    shard = shard_of(world)
    add(client, store, 30)
    store.run(500)
    before = dict(store.objects)
    for node in list(world.nodes.values()):
        node.crash(lose_unsynced=False)  # what it has shipped is written without a sync of its own
        node.boot()
    store.run(3_000)
    new = [part for name in store.names(LOGS) if name not in before for part, _ in decode_log(name, store.read(name), "")]
    assert new, "the new leaders' own entries"
    assert all(part.last - part.first < 5 for part in new if part.shard == shard)


def test_a_copy_of_the_data_directory_ends_archiving() -> None:
    world, store, client = started()
    add(client, store, 3)
    store.away = True
    add(client, store, 3)
    archiver = leader_of(world, shard_of(world)).core.archiver
    archiver.uploads.taken_by_another("log/x")
    assert "log/x already exists with different content" in archiver.uploads.ended
    store.away = False
    store.run(70_000)
    assert archiver.take_uploads() == []


def test_full_objects_do_not_wait_for_the_next_interval() -> None:
    """Or a node could ship no more than one object an interval, however much is written."""
    _, store, client = started(ArchiveConfig(every_ms=1_000, object_bytes=300))
    add(client, store, 60)
    store.run(2_500)
    check_no_gap(store)


def test_a_slow_node_still_archives() -> None:
    """Its slice of time is over before anything is done."""
    world, store, client = started()
    for node in world.nodes.values():
        archiver = node.core.archiver
        archiver._context = copy(archiver._context)
        archiver._context.apply_slice_ms = 0.0
    add(client, store, 10)
    store.run(500)
    assert leader_of(world, shard_of(world)).core.archiver.lag_ms(world.now_ms) == 0


def test_a_replica_that_joined_has_what_the_archive_lacks() -> None:
    """It begins with a snapshot, and may lead next."""
    world = moving.started(core=CoreConfig(archive=ArchiveConfig(every_ms=100)), compaction=SMALL)
    client, store = world.client(), Store(world)
    add(client, store, 30)
    store.run(500)
    store.away = True
    add(client, store, 30)
    moving.move(world, moving.followers(world)[0], "n4")
    leader = moving.leader_of(world)
    leader.core.replica_set.changes.transfer(moving.SHARD, NodeId("n4"), world.now_ms)
    world.run_until(lambda: moving.leader_of(world).name == "n4")
    leader.crash()
    store.away = False
    store.run(3_000)
    assert sorted(store.entries()) == list(range(1, moving.replica_at(world, "n4").applied + 1))


def test_a_node_barred_from_archiving_retains_no_extra_log() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, backlog_bytes=2_000))
    shard = shard_of(world)
    leader = leader_of(world, shard)
    leader.core.archiver.uploads.taken_by_another("log/x")
    add(client, store, 100)
    assert leader.core.replicas[shard].raft.snapshot.index > 60


@pytest.mark.parametrize("object_bytes", thinned([1, 300], 2))
def test_entries_that_overflow_an_object_go_into_the_next(object_bytes: int) -> None:
    _, store, client = started(ArchiveConfig(every_ms=50, object_bytes=object_bytes))
    store.away = True
    add(client, store, 40)
    store.away = False
    store.run(8_000)
    check_no_gap(store)


def test_a_new_cluster_with_the_settings_of_an_old_one_stays_out_of_its_archive() -> None:
    """Both have the same id. Their entries under one name would be a history that never was."""
    _, store, client = started()
    add(client, store, 20)
    before = dict(store.objects)
    world, other, client = started(seed=2)
    other.objects = store.objects
    add(client, other, 20)
    other.run(10_000)
    assert store.objects == before
    assert all("an earlier cluster" in node.core.archiver.uploads.ended for node in world.nodes.values())


def test_an_erasure_is_recorded_even_if_its_history_is_unreadable() -> None:
    parts = with_forgotten_secret()
    parts.apply(order := erase(parts))
    ((key, _),) = parts.engine.scan(Family.HISTORY, b"", b"\xff" * 16)
    batch = Batch()
    batch.put(Family.HISTORY, key, b"rotten")
    parts.engine.write(batch)
    entry = encode_entry(Entry(SEMANTICS, parts.now_ms, bytes(32), [order]))
    piece = (LogPart(SHARD, (), parts.index, parts.index), [Run(parts.index, 1, [entry])])
    replica = SimpleNamespace(cache=parts.cache, incomplete=False, stored=SimpleNamespace(history=parts.history))
    assert [note.name for note in notes_of("", [piece], {SHARD: replica})] == ["erased/00001-0000-000000000004-000"]


def test_a_leader_with_a_wrong_clock_archives_under_the_other_voters_date() -> None:
    """A restore reads only the newest days, so it would miss misdated objects."""
    world, store, _ = started()
    store.run(300)
    leader = world.leader("a")
    world.others(leader)[0].crash()  # of two clocks either may be wrong, so it goes on leading
    leader.clock_ahead_ms = -365 * DAY_MS
    add(world.client(leader.name), store, 30)
    store.run(300)
    assert world.leader("a") is leader
    assert {name.split("/")[1] for name in store.names(LOGS)} == {day_of(world.wall_ms)}


def test_entries_do_not_wait_long_for_code_that_the_store_does_not_accept() -> None:
    """Their object has the entries of other shards, too."""
    _, store, client = started()
    store.refuses = lambda name: name.startswith(CODE)
    add(client, store, 3)
    store.run(logs.CODE_PATIENCE_MS + 500)
    check_no_gap(store)


def test_entries_wait_only_once_for_the_same_code() -> None:
    """Else a node ships one object in 10 s for as long as documents are created, and its archive falls behind without end."""
    _, store, client = started()
    store.refuses = lambda name: name.startswith(CODE)
    add(client, store, 3)
    store.run(logs.CODE_PATIENCE_MS + 500)
    assert client.insist(Kind.CREATE, "another").failure is None
    store.run(500)
    check_no_gap(store)
    assert not store.names(CODE)
