"""Tests that idle documents are offloaded to the archive and are loaded again on their next use."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from cluster.errors import Unavailable
from cluster.foundation.session.operations import Consistency, Kind
from cluster.ids import DocumentId, LogIndex
from cluster.node.admin.context import EpochCache
from cluster.node.admin.spaces import documents
from cluster.node.core.archiving.pack_fetcher import PATIENCE_MS
from cluster.node.core.config import CoreConfig
from cluster.node.core.retention import history as old_history
from cluster.router.grpc.admin import to_dict
from cluster.shard.archive.names import DAY_MS, IDENTITY, PACKS, day_of
from cluster.shard.archive.objects import Download
from cluster.shard.archive_progress import Marks, add_mark, last_before
from cluster.shard.health import HealthEvent
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.last_rows import drop_packed
from cluster.shard.replica import ShardReplica
from cluster.v1 import admin_pb2
from tests.node.core.archiving.archived_cluster import COLD, COLD_MS, at_once, is_cold, with_cold
from tests.node.core.archiving.store import Store, ask, leader_of, shard_of, started, with_wrong_leader
from tests.node.core.tally import session_id
from tests.node.core.world import World, failure_of

pytestmark = pytest.mark.slow

KEEP_MS = 500.0


def test_an_idle_document_is_offloaded_from_all_disks_and_reloads_unchanged() -> None:
    world, store, client = with_cold()
    assert store.names(PACKS)
    repeated = ask(store, client, Kind.SEND, "a", "add", {"amount": 5}, session=session_id(1), sequence=1)
    assert (repeated.failure, repeated.epoch, repeated.index) == (None, 1, 2)
    added = ask(store, client, Kind.SEND, "a", "add", {"amount": 1}, session=session_id(1), sequence=2)
    assert (added.failure, added.index) == (None, 3)
    store.run(100)
    assert not is_cold(world, "a")
    assert len(set(world.records("a"))) == 1


def test_a_leader_with_offloaded_documents_can_propose_the_shard_time() -> None:
    world, store, client = with_cold()
    core = world.leader("a").core
    replica = core.replicas[shard_of(world)]
    applied = replica.applied
    replica.proposer.propose_time(world.now_ms, world.now_ms, core._turn)
    store.run(100)
    assert replica.applied > applied
    assert ask(store, client, Kind.SEND, "a", "add", {"amount": 1}).failure is None


async def test_the_last_command_is_offloaded_and_reloaded_with_the_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(old_history, "EVERY_MS", 300.0)
    world, store, client = with_cold(history_ms=KEEP_MS)
    assert ask(store, client, Kind.CREATE, "b").failure is None
    for _ in range(100):
        store.run(100)
        if is_cold(world, "a") and is_cold(world, "b") and not any(kept(world, "a") + kept(world, "b")):
            break
    assert kept(world, "a") == kept(world, "b") == [[], [], []]

    # Operators read it in the archive, and the document stays there.
    assert await read(world, store, "a") == ([2], 2)
    assert await read(world, store, "b") == ([1], None), "this history is whole"
    store.away = True
    with pytest.raises(Unavailable, match="the last command of tally/a is in the archive, which cannot be read now: away"):
        await read(world, store, "a")
    store.away = False
    assert is_cold(world, "a")

    for key in ("a", "b"):
        assert ask(store, client, Kind.SEND, key, "add", {"amount": 1}).failure is None
    store.run(100)
    assert (kept(world, "a"), kept(world, "b")) == ([[2, 3]] * 3, [[1, 2]] * 3)
    assert await read(world, store, "a") == ([2, 3], 2)
    assert await read(world, store, "b") == ([1, 2], None)


def test_a_node_that_missed_a_reload_gets_the_last_command_from_its_peers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(old_history, "EVERY_MS", 300.0)
    world, store, client = with_cold(history_ms=KEEP_MS)
    assert ask(store, client, Kind.CREATE, "b").failure is None
    for _ in range(40):
        assert ask(store, client, Kind.SEND, "b", "add", {"amount": 1}).failure is None
    store.run(1_000)
    assert kept(world, "a") == [[], [], []]
    away = next(node for node in world.nodes.values() if node is not world.leader("a") and node is not client.node)
    away.crash()
    monkeypatch.setattr(old_history, "EVERY_MS", 1e9)
    assert ask(store, client, Kind.SEND, "a", "add", {"amount": 1}).failure is None
    before = away.core.replicas[shard_of(world)].cache.generation
    for _ in range(300):  # the logs are cut
        assert ask(store, client, Kind.SEND, "b", "add", {"amount": 1}).failure is None
    away.boot()
    store.run(1_000)
    assert not away.core.replicas[shard_of(world)].incomplete
    assert away.core.replicas[shard_of(world)].cache.generation > before, "it got a snapshot"
    assert kept(world, "a") == [[2, 3]] * 3


@pytest.mark.parametrize(("kind", "left"), [(Kind.SEND, [3, 4]), (Kind.READ, [3])], ids=["changed", "read"])
def test_a_node_that_missed_an_erasure_and_a_reload_also_erases(kind: Kind, left: list[int]) -> None:
    """After the node's first snapshot, only the archive has the erasure."""
    world, store, client = started(COLD)
    assert ask(store, client, Kind.SEND, "a", "add", {"amount": 5}).failure is None
    assert ask(store, client, Kind.CREATE, "b").failure is None
    store.run(100)
    away = next(node for node in world.nodes.values() if node is not world.leader("a") and node is not client.node)

    def come_back() -> None:
        before = away.core.replicas[shard_of(world)].cache.generation
        for _ in range(300):  # the logs are cut
            assert ask(store, client, Kind.SEND, "b", "add", {"amount": 1}).failure is None
        away.boot()
        store.run(1_000)
        assert not away.core.replicas[shard_of(world)].incomplete
        assert away.core.replicas[shard_of(world)].cache.generation > before, "it got a snapshot"

    store.run(300)
    world.cut_off(away.name)  # it hangs. While it is gone, nothing is offloaded
    order = {"reason": "she asked for it", "history": True}
    assert ask(store, client, Kind.ERASE, "a", "", order, principal="root@acme").failure is None
    for _ in range(100):
        store.run(100)
        if is_cold(world, "a"):
            break
    for node in world.others(away):
        replica = node.core.replicas[shard_of(world)]
        assert drop_packed(replica.cache, replica.stored.history, DocumentId("tally", "a"), node.core._turn.batch)
    away.crash(lose_unsynced=False)
    world.reconnect()
    come_back()
    away.crash(lose_unsynced=False)
    used = ("add", {"amount": 1}) if kind is Kind.SEND else ()
    assert ask(store, client, kind, "a", *used).failure is None
    come_back()
    assert kept(world, "a") == [left] * 3


def kept(world: World, key: str) -> list[list[int]]:
    """The indexes of a document's commands on each disk."""
    found, document = [], DocumentId("tally", key)
    for node in world.nodes.values():
        history = node.core.replicas[shard_of(world)].stored.history
        rows = history.read(document, 1, history.earliest_index(document, 1) or 0, 1_000)
        found.append([first + place for first, count, _ in rows for place in range(count)])
    return found


async def read(world: World, store: Store, key: str) -> tuple[list[int], int | None]:
    """What an operator is told of a history: the indexes of its commands, and that of the record with which it begins."""

    async def read_archive(question: Callable[[Store], object]) -> object:
        if store.away:
            raise Unavailable("away")
        return question(store)

    node = leader_of(world, shard_of(world))
    code = SimpleNamespace(run_long=at_once)
    context: Any = SimpleNamespace(
        core=node.core, engine=node.engine, cluster_id="", code=code, read_archive=read_archive, histories=EpochCache()
    )
    named = {"space": "tally", "key": key}
    request = to_dict(admin_pb2.ReadHistoryRequest(document=named, with_record=True))
    answer = await documents.read_history(context, request)
    begins = decode_record(answer["record"]).index if answer["record"] else None
    return [command["position"]["index"] for command in answer["commands"]], begins


def test_operations_wait_for_a_record_in_their_order() -> None:
    _, store, client = with_cold()
    numbers = [client.submit(Kind.SEND, "a", "add", {"amount": 1}) for _ in range(3)]
    read = client.submit(Kind.READ, "a", consistency=Consistency.LINEARIZABLE)
    store.run(300)
    assert [client.replies[number][0].index for number in numbers] == [3, 4, 5]
    assert client.replies[read][0].failure is None


def test_during_an_archive_outage_waiting_clients_get_an_error_and_nothing_changes() -> None:
    world, store, client = with_cold()
    store.away = True
    failure = failure_of(ask(store, client, Kind.SEND, "a", "add", {"amount": 1}))
    assert (failure.reason, failure.applied, failure.retryable) == ("UNAVAILABLE", "no", True)
    assert "away" in failure.message
    assert is_cold(world, "a")
    store.away = False
    assert ask(store, client, Kind.SEND, "a", "add", {"amount": 1}).index == 3


def test_an_unresponsive_archive_times_out_after_five_seconds() -> None:
    world, _, client = with_cold()
    asked_ms = world.now_ms
    failure = client.call(Kind.READ, "a", consistency=Consistency.LINEARIZABLE).failure  # the store is not asked here
    assert failure is not None
    assert (failure.reason, failure.applied) == ("UNAVAILABLE", "no")
    assert PATIENCE_MS <= world.now_ms - asked_ms < PATIENCE_MS + 500


def test_a_hung_request_does_not_block_the_next() -> None:
    world, store, client = with_cold()
    assert client.call(Kind.SEND, "a", "add", {"amount": 1}).failure is not None
    hanging = world.leader("a").core.archiver.take_downloads()
    assert ask(store, client, Kind.SEND, "a", "add", {"amount": 1}).index == 3
    assert sum(each.name.startswith(PACKS) for each in hanging) == 1


def test_a_document_stays_on_the_disks_until_its_pack_can_be_read() -> None:
    world, store, client = started(COLD)
    store.unreadable = lambda name: name.startswith(PACKS)
    store.run(3 * COLD_MS)
    assert store.names(PACKS)
    assert not is_cold(world, "a")
    assert client.call(Kind.SEND, "a", "add", {"amount": 1}).failure is None


@pytest.mark.parametrize("lacks_id", ["before", "after"])
def test_a_document_stays_on_the_disks_if_the_store_changes_while_its_pack_is_read(
    lacks_id: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, store, _ = started(COLD)
    content = store._content

    def from_changing_store(wanted: Download) -> object:
        if not wanted.name.startswith(PACKS) or wanted.name not in store.objects:
            return content(wanted)
        phase = "before"

        def read(name: str) -> bytes:
            nonlocal phase
            if name != IDENTITY:
                phase = "after"
            elif phase == lacks_id:
                raise Unavailable("the store has no id")
            return store.read(name)

        try:
            return wanted.read(SimpleNamespace(read=read))
        except Unavailable as error:
            return error

    monkeypatch.setattr(store, "_content", from_changing_store)
    store.run(3 * COLD_MS)
    assert store.names(PACKS)
    assert not is_cold(world, "a")
    monkeypatch.setattr(store, "_content", content)
    store.run(2 * COLD_MS)
    assert is_cold(world, "a")


def test_nothing_is_offloaded_while_a_node_without_an_archive_could_lead() -> None:
    world, store, client = started(COLD)
    other = next(node for node in world.nodes.values() if node is not world.leader("a") and node is not client.node)
    other.crash()
    world.core = CoreConfig()
    other.boot()
    store.run(4 * COLD_MS)
    assert store.bases()
    assert not is_cold(world, "a")


def test_a_node_without_an_archive_reports_what_is_missing() -> None:
    world, _, _ = with_cold()
    world.core = CoreConfig()
    world.restart_all()
    world.run_until(world.settled)
    failure = failure_of(world.client().call(Kind.SEND, "a", "add", {"amount": 1}))
    assert (failure.reason, failure.applied) == ("UNAVAILABLE", "no")
    assert "set the same `archive` on all nodes" in failure.message


def test_restarted_nodes_and_all_followers_know_where_a_record_is() -> None:
    world, store, client = with_cold()
    follower = next(node for node in world.nodes.values() if node is not world.leader("a"))
    stale = ask(store, world.client(follower.name), Kind.READ, "a", consistency=Consistency.ANY)
    assert (stale.failure, stale.index) == (None, 2)
    for _ in range(100):
        store.run(100)
        if is_cold(world, "a"):
            break
    listed = client.call(Kind.LIST, "", payload=b"").payload
    assert msgspec.json.decode(listed)["documents"] == [{"key": "a", "epoch": 1, "index": 2}]
    world.restart_all()
    world.run_until(world.settled)
    world.run_until(lambda: is_cold(world, "a"))
    failures = [ask(store, world.client(), Kind.CREATE, "a").failure]
    store.run(100)
    failures.append(ask(store, world.client(), Kind.CREATE, "a").failure)
    assert [failure.reason for failure in failures if failure] == ["UNAVAILABLE", "DOCUMENT_EXISTS"]


def test_a_leader_with_a_wrong_clock_names_packs_by_the_day_of_its_shard() -> None:
    """A pack that looks a year old is deleted at once, unless a base names it. No disk has its documents then."""
    world, store, client = with_wrong_leader(COLD, -365 * DAY_MS)
    store.run(3 * COLD_MS)
    assert world.leader("a") is client.node
    assert is_cold(world, "a")
    assert {name.split("/")[1] for name in store.names(PACKS)} == {day_of(world.wall_ms)}


def test_documents_are_offloaded_after_a_base_started_with_clocks_ahead() -> None:
    marks: Marks = ()
    for index, at_ms in enumerate([0, 365 * DAY_MS, *range(DAY_MS, 9 * DAY_MS, DAY_MS)], 1):
        marks = add_mark(marks, at_ms, LogIndex(index), 3 * DAY_MS)
    assert last_before(marks, 5 * DAY_MS) == 7


def test_a_watch_of_a_just_reloaded_document_ends_with_its_gateway() -> None:
    """The watch waits behind an entry in flight, in a shard that has no open watch."""
    world, store, _ = with_cold()
    leader = world.leader("a")
    replica, gateway = leader.core.replicas[shard_of(world)], world.others(leader)[0]
    other = next(key for key in "bcdefgh" if world.shard_of(key) == replica.id)
    world.client(gateway.name).submit(Kind.WATCH, "a")
    while replica.raft.commit_index == replica.raft.last_index:
        store.run(1)
    world.client(leader.name).submit(Kind.CREATE, other)
    world.run_until(lambda: not replica.leader_tasks.awaited)
    gateway.crash()
    store.run(500)
    assert len(replica.fanout) == 0


def test_a_request_waiting_for_a_reload_is_answered_by_an_unhealthy_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    """There may be no successor to answer it."""
    monkeypatch.setattr(ShardReplica, "hand_over", lambda *_: None)
    world, store, client = with_cold()
    core = world.leader("a").core
    replica = core.replicas[shard_of(world)]
    number = client.submit(Kind.SEND, "a", "add", {"amount": 1})
    world.run(100)
    replica.found_diverged("it differs", DocumentId("tally", "b"), core._turn)
    store.run(100)
    replica.health = replica.health.after(HealthEvent.DIVERGENCE_HEALED)
    core.replica_changed(replica, world.now_ms)
    store.run(PATIENCE_MS)
    assert number in client.replies
    assert ask(store, client, Kind.SEND, "a", "add", {"amount": 1}).failure is None


@pytest.mark.parametrize("asked_before", [False, True])
def test_a_request_waiting_for_a_reload_is_answered_by_a_leader_with_a_full_disk(asked_before: bool) -> None:
    """The record cannot be logged until there is room."""
    world, store, client = with_cold()
    core = world.leader("a").core
    number = client.submit(Kind.READ, "a")
    if asked_before:
        world.run(100)
    core.disk.set_room("full", world.now_ms)
    store.run(500)
    assert number in client.replies
    assert failure_of(client.replies[number][0]).retryable
    core.disk.set_room("", world.now_ms)
    assert ask(store, client, Kind.READ, "a").failure is None


@pytest.mark.parametrize("packed_before", [False, True])
def test_a_cold_document_can_be_read_at_a_leader_whose_disk_is_too_full_to_offload_it(packed_before: bool) -> None:
    """The document is still on the disks."""
    world, store, client = started(COLD)
    core = world.leader("a").core
    for _ in range(500):
        store.run(10)
        if core.replicas[shard_of(world)].archive.archived.marks and (store.names(PACKS) or not packed_before):
            break
    assert not is_cold(world, "a")
    core.disk.set_room("full", world.now_ms)
    store.run(2 * COLD_MS)
    assert ask(store, client, Kind.READ, "a").failure is None
    core.disk.set_room("", world.now_ms)
    assert ask(store, client, Kind.SEND, "a", "add", {"amount": 1}).failure is None
    store.run(3 * COLD_MS)
    assert is_cold(world, "a")
