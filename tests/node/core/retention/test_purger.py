"""Tests that purges remove every byte of a key, and that no position or command repeats afterward."""

from __future__ import annotations

import base64
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest
from msgspec.structs import replace

from cluster.cli.doc.history import write_export
from cluster.documents.deploy.bundle import from_source
from cluster.errors import UnknownDocument
from cluster.foundation.access import Grant, Role
from cluster.foundation.session.identity import new_identity
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, LogIndex, ShardId
from cluster.node.admin.context import EpochCache
from cluster.node.admin.spaces import documents
from cluster.node.core.config import CoreConfig
from cluster.replay.file import read_export
from cluster.replay.timeline import at
from cluster.replay.verify import replay
from cluster.router.grpc.admin import from_dict, to_dict
from cluster.shard import divergence, purging
from cluster.shard.apply import aborts, purges
from cluster.shard.faults.halted import discard_if_overruled
from cluster.shard.faults.salvage import Unsalvageable, read_salvage
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.document import LiveDocument, decode_record
from cluster.shard.model.entries import Isolation
from cluster.shard.model.purge_summary import PurgeBounds, PurgeRecord
from cluster.shard.model.usage import ACCOUNTS
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.keys import SHARD_PURGED
from cluster.shard.system import deletions
from cluster.tools.admin.history import export_from
from cluster.v1 import admin_pb2
from tests.node.core.archiving.archived_cluster import at_once
from tests.node.core.clients import feed_cluster
from tests.node.core.replicas.splitting import divided
from tests.node.core.tally import BUNDLE
from tests.node.core.world import Client, World, failure_of, tallies
from tests.shard.storage.rows import all_rows

SHARD = ShardId(1)
KEY = "private-key"
QUICK = CoreConfig(tombstones_kept_ms=1_000, log_kept_ms=500)


def started(core: CoreConfig = QUICK) -> tuple[World, Client]:
    world, _ = tallies("other", shards=1, core=core)
    return world, world.client(world.leader_of(SHARD).name)


def traces(world: World, key: str = KEY) -> set[Family]:
    """The column families in which any running node stores the key."""
    engines = [node.engine for node in world.nodes.values() if node.up]
    rows = [(family, name + value) for each in engines for family in Family for name, value in each.scan(family, b"", b"\xff")]
    return {family for family, row in rows if key.encode() in row}


def erase(client: Client, key: str = KEY, **more: Any) -> None:
    client.result(Kind.ERASE, key, "", {"reason": "on request"}, **more)


def await_purge(world: World) -> None:
    world.run_until(lambda: traces(world) <= {Family.LOG})


def force_snapshot(world: World) -> None:
    """Bring back the node that is down under a new leader, which has not retained its log for it."""
    leader = world.leader_of(SHARD)
    (follower,) = [node for node in world.others(leader) if node.up]
    replica = follower.core.replicas[SHARD]
    world.run_until(lambda: replica.log.snapshot.index == leader.core.replicas[SHARD].applied)
    leader.crash()
    next(node for node in world.others(leader, follower)).boot()
    world.run_until(
        lambda: all(node.core.replicas[SHARD].applied > replica.log.snapshot.index for node in world.holders(SHARD))
    )
    leader.boot()


def test_an_erased_key_leaves_the_store_and_the_usage() -> None:
    world, client = started()
    client.create(KEY)
    erase(client)
    assert list(client.node.core.context.usage.spaces["tally"].documents.by_name) == ["other"]
    assert Family.RECORDS in traces(world)
    world.run_until(lambda: not traces(world))
    assert failure_of(client.insist(Kind.READ, KEY)).reason == "UNKNOWN_DOCUMENT"
    assert Family.HISTORY in traces(world, "other")


@pytest.mark.slow
def test_neither_a_position_nor_a_command_repeats_after_a_purge_and_a_restart() -> None:
    world, client = started(CoreConfig(tombstones_kept_ms=1_000))
    first = {"session": new_identity(world.wall_ms, bytes(10)), "sequence": 1}
    client.result(Kind.CREATE, KEY, **first)
    erase(client)
    await_purge(world)
    world.restart_all(lose_unsynced=False)
    client = world.client()
    assert failure_of(client.insist(Kind.CREATE, KEY, **first)).reason == "OUTCOME_UNKNOWN"
    assert client.insist(Kind.CREATE, KEY, session=new_identity(world.wall_ms, bytes(10)), sequence=1).epoch == 2
    assert client.insist(Kind.READ, "other").epoch == 1


def test_replay_does_not_run_the_commands_of_a_purged_document() -> None:
    world, client = started(CoreConfig(tombstones_kept_ms=500))
    client.result(Kind.SEND, "other", "add", {"amount": 1})  # it stays unsaved, so replay starts here
    client.create(KEY)
    erase(client)
    await_purge(world)
    client.node.marker.ran.clear()
    world.restart_all(lose_unsynced=False)
    world.run_until(lambda: client.node.core.replicas[SHARD].applied > client.node.core.replicas[SHARD].cache.purged.through)
    assert [shard for shard, _, _ in client.node.marker.ran].count(SHARD) == 1


def test_a_creation_in_flight_is_not_purged() -> None:
    world, client = started(CoreConfig())
    client.create(KEY)
    erase(client)
    replica = client.node.core.replicas[SHARD]
    creation = client.submit(Kind.CREATE, KEY)
    world.run_until(lambda: replica.raft.last_index > replica.applied)
    proposer = purging.Proposer(replica, client.node.core._turn, lambda: world.now_ms, lambda: world.wall_ms)
    next(proposer.purge_erased(world.wall_ms))
    assert client.reply_to(creation).epoch == 2
    assert client.insist(Kind.SEND, KEY, "add", {"amount": 1}).index == 2


@pytest.mark.slow
@pytest.mark.parametrize("reused", [False, True])
def test_a_replica_that_skips_a_purge_loses_the_history_and_learns_the_floor(reused: bool) -> None:
    world, client = started()
    client.create(KEY)
    away = world.others(client.node)[0]
    world.run_until(lambda: len(set(world.records(KEY))) == 1)
    away.crash(lose_unsynced=False)
    erase(client)
    await_purge(world)
    if reused:
        client.create(KEY)
    force_snapshot(world)
    replica = away.core.replicas[SHARD]
    world.run_until(lambda: not replica.incomplete and not replica.cache.purged.unswept)
    assert (replica.cache.generation, replica.cache.floor("tally").epoch) == (1, 1)
    assert replica.stored.history.epochs(DocumentId("tally", KEY)) == ([2] if reused else [])


def test_history_that_arrives_behind_a_running_sweep_is_swept() -> None:
    world, client = started()
    client.create(KEY, "zebra")
    replica, turn = client.node.core.replicas[SHARD], client.node.core._turn
    rows = all_rows(replica.stored.history)
    erase(client)
    await_purge(world)
    replica.stored._lack(LogIndex(0), replica.applied, 0, turn.batch)
    replica.stored.asked_in_vain = True
    sweep = purging.Sweeper(replica, turn, lambda: world.now_ms, lambda *_: None).sweep(lambda: None)
    assert [next(sweep), next(sweep)] == [0.0, 0.0]  # it has passed both remaining documents
    replica.stored.write_history(rows, b"", turn)
    replica.stored.asked_in_vain = True  # no further rows arrive
    client.result(Kind.SEND, "other", "add", {"amount": 1})
    assert Family.HISTORY in traces(world)
    list(sweep)
    client.result(Kind.SEND, "other", "add", {"amount": 1})
    assert Family.HISTORY not in traces(world)


@pytest.mark.slow
@pytest.mark.parametrize("purged_first", [False, True])
def test_a_child_shard_inherits_tombstones_and_floors(purged_first: bool) -> None:
    world, client = started()
    client.create(KEY)
    erase(client)
    if purged_first:
        await_purge(world)
    world.tell_system("split", {"shard": SHARD, "at": key_hash("tally", KEY)})
    world.run_until(lambda: divided(world) and not traces(world))
    assert client.insist(Kind.CREATE, KEY).epoch == 2


def test_a_step_pays_for_the_tombstones_that_it_cannot_purge(monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = started(CoreConfig())
    for key in "abc":
        client.create(key)
        erase(client, key)
    world.run(100)
    replica, read = world.leader_of(SHARD).core.replicas[SHARD], []
    monkeypatch.setattr(purging, "BYTES_AT_ONCE", 1)
    monkeypatch.setattr(purging, "decode_record", lambda body: read.append(body) or replace(decode_record(body), erased_ms=0))
    next(purging.Proposer(replica, None, None, None).purge_erased(1 << 60))
    assert len(read) == 1


@pytest.mark.slow
def test_a_feed_that_missed_a_purged_document_must_start_over() -> None:
    world, client = feed_cluster.started(shards=1, core=QUICK)
    feed_cluster.put(client, KEY, 5)
    prompt, late = feed_cluster.Follower(client), feed_cluster.Follower(client)
    assert KEY in prompt.catch_up()
    assert KEY in late.catch_up()
    for _ in range(2):  # the second erasure changes no export
        erase(client, space="score")
        assert KEY not in prompt.catch_up()
    totals = world.leader(KEY, "score").core.replicas[world.shard_of(KEY, "score")].reader.totals
    state = totals._by_space["score"]
    await_purge(world)
    assert totals._by_space.get("score") is state, "a tombstone is in no index, so its purge needs no rescan"
    assert failure_of(feed_cluster.asked(client, late.after)).reason == "HISTORY_TRIMMED"
    fresh = feed_cluster.Follower(client)
    assert prompt.catch_up() == fresh.catch_up() == fresh.catch_up()


@pytest.mark.slow
@pytest.mark.parametrize("interrupted", [False, True])
def test_a_deleted_space_leaves_nothing(interrupted: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(purging, "AT_ONCE", 2)
    world, client = started(CoreConfig())
    client.deploy("tally2", BUNDLE)
    client.result(Kind.CREATE, "kept", space="tally2")
    client.create(*[f"{KEY}{number}" for number in range(9)])
    client.result(Kind.WATCH, f"{KEY}8", credit=1000)
    world.tell_system("configure", {"space": "tally", "steps_max": 1000})
    world.tell_system("fund", {"space": "tally", "steps": 1000})
    world.tell_system("delete_space", {"space": "tally"})
    world.run_until(lambda: client.deltas[-1].failure is not None)
    assert failure_of(client.deltas[-1]).message == "space tally was deleted"
    for kind in (Kind.READ, Kind.CREATE):
        assert failure_of(client.insist(kind, f"{KEY}8")).reason == "UNKNOWN_SPACE"
    if interrupted:
        assert Family.RECORDS in traces(world)
        world.restart_all()
    world.run_until(lambda: not traces(world))
    client = world.client()
    metadata = client.node.core.metadata.current
    assert ([each.name for each in metadata.spaces], metadata.settings, metadata.balances) == (["tally2"], (), ())
    assert {Family.RECORDS, Family.HISTORY} <= traces(world, "kept")
    assert client.insist(Kind.CREATE, "new", space="tally2").epoch == 1
    assert not msgspec.json.decode(client.decide("delete_space", space="tally").payload)["changed"]
    again = client.decide("deploy", space="tally", bundle=base64.b64encode(BUNDLE).decode())
    assert "cannot be reused" in failure_of(again).message


def test_an_idle_follower_resumes_its_sweep_after_a_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    """It has no entry to replay, so only its stored record shows that work is left."""
    world, client = started()
    client.create(KEY)
    follower = world.others(client.node)[0]
    monkeypatch.setattr(follower.core.tasks.purger, "look_at", lambda replica: None)  # it stops before it can sweep
    world.tell_system("delete_space", {"space": "tally"})
    replica = follower.core.replicas[SHARD]
    world.run_until(lambda: bool(replica.cache.purged.unswept) and replica.log.snapshot.index == replica.applied)
    follower.engine.sync()
    follower.crash()
    follower.boot()
    await_purge(world)


def test_a_deleted_space_loses_its_account_and_no_other() -> None:
    world, client = started(CoreConfig())
    client.deploy(ACCOUNTS, BUNDLE)
    for space in ("tally", "tally2"):
        client.result(Kind.CREATE, space, space=ACCOUNTS)
    world.tell_system("delete_space", {"space": "tally"})
    replica, account = client.node.core.replicas[SHARD], DocumentId(ACCOUNTS, "tally")
    world.run_until(lambda: replica.cache.read_checkpoint(account) is None and not replica.cache.purged.unswept)
    assert not replica.stored.history.epochs(account)
    assert replica.stored.history.epochs(DocumentId(ACCOUNTS, "tally2")) == [1]
    client.result(Kind.READ, "tally2", space=ACCOUNTS)


def test_a_deleted_space_loses_its_owners_and_no_other_grant() -> None:
    metadata = started()[1].node.core.metadata.current
    kept = (Grant("ann@acme", Role.OWNER, "tally2"), Grant("ann@acme", Role.DELEGATE, "tally"))
    access = replace(metadata.access, grants=(Grant("ann@acme", Role.OWNER, "tally"), *kept))
    assert deletions.decide(deletions.DeleteSpace("tally"), replace(metadata, access=access), "", 0).access.grants == kept


def test_the_isolation_of_a_purged_documents_command_discards_no_replica() -> None:
    """Apply reaches such an isolation during replay, or if the purge was logged first."""
    world, client = started()
    client.create(KEY)
    replica = client.node.core.replicas[SHARD]
    isolation = Isolation(replica.applied, 0, "tally", KEY, "hangs", (0, 0), 10_001)
    erase(client)
    await_purge(world)
    discard_if_overruled(replica, isolation, client.node.core._turn)
    assert not replica.health.damaged


def test_an_isolated_creation_stores_an_epoch_above_the_floor() -> None:
    cached = LiveDocument(DocumentId("tally", KEY))
    purges.start_from_floor(cached, {"tally": PurgeBounds(20_000)})
    aborts.isolate(cached, 10_001)
    assert LiveDocument.load(cached.id, cached.record(), None).next_epoch == cached.next_epoch == 20_002


def test_a_late_repair_does_not_resurrect_a_purged_document() -> None:
    world, client = started()
    client.create(KEY)
    replica, document = client.node.core.replicas[SHARD], DocumentId("tally", KEY)
    verdict = SimpleNamespace(divergence=document, record=replica.cache.record(document), history=[], later_history=[])
    settled = replica.applied
    erase(client)
    await_purge(world)
    assert divergence.take_over(replica, cast(Any, verdict), settled, client.node.core._turn) is None


def test_a_purge_stops_when_a_recovery_has_lost_the_deletion() -> None:
    world, client = started(CoreConfig())
    proposer = purging.Proposer(
        client.node.core.replicas[SHARD], client.node.core._turn, lambda: world.now_ms, lambda: world.wall_ms
    )
    for _ in proposer.purge_spaces(frozenset({"tally"})):
        client.result(Kind.SEND, "other", "add", {"amount": 1})


def test_a_space_whose_deletion_was_lost_keeps_only_the_histories_of_its_documents() -> None:
    world, client = started(CoreConfig())
    client.create(KEY)
    replica, batch = client.node.core.replicas[SHARD], Batch()
    replica.cache.purge(DocumentId("tally", KEY), replica.applied, batch)
    replica.cache.note_purged(PurgeRecord({"tally": PurgeBounds(1, deleted=True)}, replica.applied, ("tally",)), batch)
    client.node.engine.write(batch)
    world.run_until(lambda: not replica.cache.purged.unswept)
    assert [replica.stored.history.epochs(DocumentId("tally", key)) for key in (KEY, "other")] == [[], [1]]


def test_a_replica_with_a_corrupt_record_of_purges_is_not_offered_for_salvage() -> None:
    node, batch = started()[1].node, Batch()
    replica = node.core.replicas[SHARD]
    replica.cache.records.put_transfer_note(batch, SHARD_PURGED, b"\xc1")
    node.engine.write(batch)
    assert isinstance(read_salvage(node.engine, SHARD, replica.raft.configuration), Unsalvageable)


async def exported_note(node, bundle):
    """The history of note/KEY, as the tools export it from this node."""
    code = SimpleNamespace(run_long=at_once)
    context: Any = SimpleNamespace(core=node.core, engine=node.engine, code=code, histories=EpochCache())

    async def ask(method: str, **fields: Any) -> Any:
        if method == "GetBundle":
            return admin_pb2.GetBundleResponse(bundle=bundle.encode())
        serve = documents.read_history if method == "ReadHistory" else documents.inspect_document
        request = to_dict(getattr(admin_pb2, f"{method}Request")(**fields))
        return from_dict(getattr(admin_pb2, f"{method}Response"), await serve(context, request))

    return (await export_from(ask, DocumentId("note", KEY))).unwrap()


@pytest.mark.parametrize(("history", "created_again", "epoch"), [(False, False, 0), (False, True, 1), (True, False, 0)])
async def test_going_back_to_an_erased_position_names_the_erasure(history, created_again, epoch, tmp_path):
    world, client = feed_cluster.started(shards=1)
    bundle = from_source("from moot import Document, anyone\nclass Note(Document):\n    gate = anyone\n")
    client.deploy("note", bundle.encode())
    client.result(Kind.CREATE, KEY, space="note")
    client.insist(Kind.ERASE, KEY, "", {"reason": "asked", "history": history}, space="note")
    if created_again:
        client.result(Kind.CREATE, KEY, space="note")

    exported = await exported_note(world.leader_of(SHARD), bundle)
    with pytest.raises(UnknownDocument, match=r"has no such position: its history was erased at 1\.2$"):
        at(exported, 1, epoch)
    if not history:
        with pytest.raises(UnknownDocument, match=r"has no state to show: its history was erased"):
            at(exported, 0, epoch)
    with pytest.raises(UnknownDocument, match=r"has no position 3\.1 in this history"):
        at(exported, 1, 3)

    write_export(exported, tmp_path / "note.json")
    assert exported.keys() - read_export(tmp_path / "note.json").keys() == {"erased_at"}, "the file format is unchanged"


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Kind.CREATE, Kind.IMPORT])
async def test_a_document_that_starts_above_a_floor_is_verified_by_replay(kind: Kind) -> None:
    world, client = feed_cluster.started(shards=1, core=QUICK)
    bundle = from_source("from moot import Document, anyone\nclass Note(Document):\n    gate = anyone\n    size: int = 0\n")
    client.deploy("note", bundle.encode())
    client.result(Kind.CREATE, KEY, space="note")
    node = world.leader_of(SHARD)
    record = decode_record(node.core.replicas[SHARD].cache.get("note", KEY).record())
    erase(client, space="note")
    await_purge(world)
    order = {"index": 7, "code": record.code_hash.hex(), "state": record.state} if kind is Kind.IMPORT else None
    assert client.insist(kind, KEY, "", order, space="note").epoch == 2
    verdict = replay(await exported_note(node, bundle))
    assert (verdict.differences, verdict.chain) == ([], "verified")
