"""Tests for restoring a lost cluster from its archive: documents, sessions and pending work."""

from __future__ import annotations

import base64
import math
from datetime import datetime

import msgspec
import pytest

from cluster.errors import ArchiveDamaged, InvalidRequest
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId, ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.retention import history
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.node.restore.restore import plan_restore
from cluster.node.restore.verify import verify
from cluster.shard.archive.logs import decode_log, encode_log
from cluster.shard.archive.names import BASES, CODE, LOGS, PACKS, parse_base_name
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.history_truncation import first_record
from cluster.shard.storage.history import StoredCommands
from cluster.shard.storage.keys import document_of
from tests.node.core.alarm_cluster import AnyLoader, Worker, answer, clocks, make, send, view
from tests.node.core.archiving.store import Store, started
from tests.node.core.moving import move
from tests.node.core.recoveries import recover, recovered_epoch
from tests.node.core.tally import session_id
from tests.node.core.world import World
from tests.node.restore.archives import KEYS, fill, forget_bases, forget_deployments, lose, recover_from_the_first
from tests.node.restore.restored import NODE, comparable, record, restored
from tests.seeds import thinned

pytestmark = pytest.mark.slow

PARENT, CHILD = ShardId(1), ShardId(3)


def check_equal(after: World, before: World) -> None:
    assert {key: record(after, key) for key in KEYS} == {key: record(before, key) for key in KEYS}
    client, listed, token = after.client(), [], b""
    while True:
        page = msgspec.json.decode(client.insist(Kind.LIST, "", "", token, credit=100).payload)
        listed += [document["key"] for document in page["documents"]]
        token = page["next_page_token"].encode()
        if not token:
            break
    assert sorted(listed) == list(KEYS), "each is in one shard"


def test_cold_documents_are_restored_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some are offloaded in a base, others by the entries behind it. Their last commands had left the disks, too."""
    monkeypatch.setattr(history, "EVERY_MS", 300.0)
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    cold = ArchiveConfig(every_ms=100, base_every_ms=300, cold_after_ms=1_000, cold_bytes_min=0)
    world, store, client = started(cold, history_ms=500)
    fill(client, store, 2)
    before = {key: record(world, key) for key in KEYS}
    store.run(3_000)
    assert client.insist(Kind.CREATE, "z").failure is None  # so there is another base
    store.run(1_000)
    offloaded = [key for key in KEYS if record(world, key).pack]
    assert len(offloaded) > len(KEYS) / 2
    again = restored(store, cluster_id=b"another")
    assert {key: record(again, key) for key in KEYS} == before
    assert not any(last_command(world, key) for key in offloaded)
    assert all(last_command(again, key) for key in KEYS)
    reply = again.client().insist(Kind.SEND, offloaded[0], "add", {"amount": 3}, session=session_id(1), sequence=3)
    assert reply.failure is None
    pack = store.names(PACKS)[0]
    del store.objects[pack]
    assert "held the only copy" in verify(Archive(store, "")).problems[pack]
    again = restored(store, cluster_id=b"another")  # from older bases
    assert {key: record(again, key) for key in KEYS} == before


def last_command(world: World, key: str) -> StoredCommands | None:
    """The last row of a document's history, as some node has it."""
    core = next(iter(world.nodes.values())).core
    return core.replicas[core.routing.shard_of("tally", key)].stored.history.last(DocumentId("tally", key))


def test_every_document_is_restored_and_its_session_continues() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, base_commands=50))
    store.run(200)
    fill(client, store, 10)
    last = client.insist(Kind.SEND, "h", "add", {"amount": 39}, session=session_id(1), sequence=11)
    store.run(500)
    assert any(base is not None and base.point for base in map(parse_base_name, store.names(BASES)))
    after = restored(store)
    check_equal(after, world)
    client = after.client()
    repeated = client.insist(Kind.SEND, "h", "add", {"amount": 39}, session=session_id(1), sequence=11)
    assert (repeated.payload, repeated.epoch) == (last.payload, last.epoch), "a repeat gets its first answer"
    new = client.insist(Kind.SEND, "h", "add", {"amount": 1}, session=session_id(1), sequence=12)
    assert new.failure is None
    assert new.epoch == last.epoch + restored_epochs(store), "no position means two things"
    after.nodes[NODE].core.replica_set.save_records(None)
    after.run(100)
    assert [begins_with_record(after, DocumentId("tally", key)) for key in "abcdefg"] == [True] * 7
    assert not begins_with_record(after, DocumentId("tally", "l")), "it was created after the bases"


def begins_with_record(world: World, document: DocumentId) -> bool:
    """Whether a history begins with the last base, and has the record that the document had there. Otherwise it is whole."""
    core = world.nodes[NODE].core
    replica = core.replicas[core.routing.shard_of(document.space, document.key)]
    first = replica.stored.history.first(document)
    assert first is not None
    record = first_record(replica.cache, replica.stored.history, document)
    if record:
        begun = decode_record(record)
        assert (begun.epoch, begun.index) == first.last
    else:
        assert first.first == (1, 1)
    return bool(record)


@pytest.mark.extended
def test_other_nodes_join_and_get_equal_replicas() -> None:
    _, store, client = started()
    fill(client, store, 3)
    store.run(500)
    after = restored(store)
    for name in ("n2", "n3"):  # names of old nodes
        after.join(name, after.client())
        move(after, None, name)
    assert [node.name for node in after.holders(PARENT)] == ["n1", "n2", "n3"]
    key = next(key for key in KEYS if key_hash("tally", key) < 1 << 31)
    for sequence, asked in ((4, NODE), (5, NodeId("n2"))):
        reply = after.client(asked).insist(Kind.SEND, key, "add", {"amount": 1}, session=session_id(1), sequence=sequence)
        assert reply.failure is None
        after.run_until(lambda: len({node.core.replicas[PARENT].applied for node in after.holders(PARENT)}) == 1)
        assert len(set(after.records(key))) == 1
        if asked == NODE:
            after.nodes[NODE].crash()


def test_alarms_and_asks_are_held_until_they_are_released() -> None:
    world, client = clocks(core=CoreConfig(archive=ArchiveConfig(every_ms=100, base_commands=3)))
    store = Store(world)
    make(client, "b")
    for name in "xyz":
        send(client, "b", "arm", name=name, after_ms=30_000)
    make(client, "a")
    send(client, "a", "arm", name="late", after_ms=3_000)
    send(client, "a", "repeat", name="often", every_ms=15_000)
    asked = [send(client, "a", "ask", who="bob", question=f"{each}?", within_ms=100_000) for each in (1, 2)]
    store.run(1_000)
    world.run(38_000)
    after = restored(store, loader=lambda node: AnyLoader())
    client = after.client()
    worker = Worker(after, client)
    waits = worker.order(wait=True)
    assert worker.take(5) == []
    assert answer(client, "a", asked[0], "7", "bob").failure is None, "who knows it from before may answer"
    send(client, "a", "arm", name="new", after_ms=1_000)
    after.run(9_000)
    assert view(client, "a")["rung"] == view(client, "b")["rung"] == []
    assert waits not in client.replies

    after.tell_system("release", {"per_second": 2})
    worker.reply(waits)
    assert worker.take(5) == [("a", "2?", 1)]
    assert answer(client, "a", asked[1], "8", "bob").failure is None
    after.run(500)
    assert len(view(client, "a")["rung"]) + len(view(client, "b")["rung"]) <= 2, "one in each shard"
    after.run(4_000)
    assert view(client, "a")["rung"] == ["late", "often", "new"], "by their times; the beats that were missed ring once"
    assert view(client, "b")["rung"] == ["x", "y", "z"], "nobody had used it since the restore"
    assert view(client, "a")["answers"] == ["bob:7", "bob:8"]


@pytest.mark.extended
def test_missed_alarms_fire_at_the_configured_rate_and_later_ones_on_time() -> None:
    world, client = clocks(core=CoreConfig(archive=ArchiveConfig(every_ms=100)), shards=1)
    store = Store(world)
    keys = [f"d{number}" for number in range(40)]
    for key in keys:
        make(client, key)
        for name in "xy":
            send(client, key, "arm", name=name, after_ms=10_000)
    store.run(1_000)
    after = restored(store, loader=lambda node: AnyLoader())
    client = after.client()
    after.run(15_000)

    def rung() -> int:
        return sum(len(view(client, key)["rung"]) for key in keys)

    after.tell_system("release", {"per_second": 1})
    after.run(100)
    assert rung() == 1
    after.tell_system("release", {"per_second": 20})
    after.run(1_000)
    assert 15 <= rung() <= 26
    after.tell_system("release", {"per_second": 1_000_000})
    after.run(200)
    assert rung() == 80
    for key in keys:
        send(client, key, "arm", name="z", after_ms=1_000)
    after.tell_system("release", {"per_second": 1})
    after.run(1_500)
    assert rung() == 120


def test_nothing_is_restored_without_the_code_that_it_needs() -> None:
    _, store, _ = started()
    store.run(500)
    (code,) = store.names(CODE)
    del store.objects[code]
    assert restored(store)  # the log has the deployment
    forget_deployments(store)
    with pytest.raises(ArchiveDamaged, match=f"{code} is missing"):
        restored(store)


def test_a_later_isolation_applies_to_the_restored_shards_only() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100))
    fill(client, store, 1)
    store.run(500)
    at_ms, index = world.wall_ms, max(store.entries(1))
    store.run(100)
    for shard in (9, 1):
        world.tell_system("isolate", {"shard": shard, "index": index, "offset": 0, "reason": "it ends nodes"})
    store.run(500)
    assert [each.shard for each in plan_restore(Archive(store, ""), at_ms).metadata.isolated] == [1]


@pytest.mark.parametrize("padding", [0, 3])
def test_an_isolation_after_a_recovery_is_restored(padding: int, monkeypatch: pytest.MonkeyPatch) -> None:
    world, store, client = started(ArchiveConfig(every_ms=100))
    fill(client, store, 1)
    store.run(500)
    survivor = world.nodes[NODE].core.replicas[PARENT]
    last, newest = survivor.raft.last_index, type(survivor.stored).newest_entry.fget
    ahead = property(lambda stored: last + padding if stored is survivor.stored else newest(stored))
    monkeypatch.setattr(type(survivor.stored), "newest_entry", ahead)
    crash_and_recover(world, store, dated=False)  # only a cluster that admits release 0.3 isolates through its metadata
    store.run(1_000)
    fill(world.client("n1"), store, 1, first=2)
    raft = world.nodes[NODE].core.replicas[PARENT].raft
    assert raft.configuration.lineage.fork == last + padding + 1
    index = raft.last_index
    world.tell_system("isolate", {"shard": PARENT, "index": index, "offset": 0, "reason": "it ends nodes"})
    store.run(500)
    assert [each.index for each in plan_restore(Archive(store, ""), math.inf).metadata.isolated] == [index]


def test_an_earlier_time_is_restored_whatever_happened_later() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, base_commands=20))
    fill(client, store, 3)
    before, at_ms = {key: record(world, key) for key in KEYS}, world.wall_ms
    world.run(1_000)
    world.tell_system("deploy", {"space": "tally", "bundle": base64.b64encode(b"tally 2").decode()})
    fill(client, store, 3, first=4)
    split(world, store)
    fill(client, store, 3, first=7)
    assert client.insist(Kind.DELETE, "c").failure is None
    assert client.insist(Kind.CREATE, "new").failure is None
    store.run(500)
    crash_and_recover(world, store)
    fill(world.client("n1"), store, 1, first=10, keys="ab")
    store.run(500)
    after = restored(store, at_ms=at_ms)
    assert after.shards == 2
    assert {key: record(after, key) for key in KEYS} == before
    assert not record(after, "new").alive
    assert [space.deployments for space in after.nodes[NODE].core.metadata.current.spaces] == [1]
    assert after.client().insist(Kind.SEND, "a", "add", {"amount": 1}).epoch == restored_epochs(store) + 1, (
        "later than all that anybody saw"
    )
    now = restored(store, at_ms=world.wall_ms)
    assert {key: record(now, key) for key in KEYS} == {key: record(world, key) for key in KEYS}


def test_two_restores_of_one_archive_share_no_position() -> None:
    _, store, client = started()
    store.run(500)
    first, second = restored(store), restored(store, 2)
    epochs = [world.client().insist(Kind.SEND, "a", "add", {"amount": 1}).epoch for world in (first, second)]
    assert epochs == [restored_epochs(store) + 1, restored_epochs(store, 2) + 1]
    assert epochs[0] < epochs[1]
    assert client.insist(Kind.CREATE, "new").epoch == 1
    assert second.client().insist(Kind.CREATE, "new").epoch == epochs[1]


def split(world: World, store: Store) -> None:
    """Split shard 1 so that both halves have documents."""
    hashes = sorted(hash for key in KEYS if (hash := key_hash("tally", key)) < 1 << 31)
    world.tell_system("split", {"shard": PARENT, "at": hashes[len(hashes) // 2]})
    for _ in range(100):
        store.run(50)
        if all(CHILD in [each.shard for each in node.core.routing.map.shards] for node in world.nodes.values()):
            return
    raise AssertionError("the shard was not split")


@pytest.mark.parametrize("lost", thinned(["", "its base", "what the system shard heard of it"], 3))
def test_a_shard_that_was_split_off_is_restored(lost: str) -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, base_commands=10))
    fill(client, store, 3)
    store.run(500)
    heard = max(store.entries(SYSTEM_SHARD))
    split(world, store)
    fill(client, store, 3, first=4)
    store.run(500)
    assert store.bases(CHILD)
    if lost == "its base":
        forget_bases(store, CHILD)
    elif lost:
        lose(store, SYSTEM_SHARD, heard)
        forget_bases(store, SYSTEM_SHARD, heard)
    check_equal(restored(store), world)


def test_a_split_that_was_not_archived_is_undone() -> None:
    """The log of the system shard, which tells of it, arrived sooner than that of the shard."""
    world, store, client = started()
    fill(client, store, 3)
    store.run(500)
    before = {key: record(world, key) for key in KEYS}
    archived = max(store.entries(PARENT))
    split(world, store)
    store.run(500)
    lose(store, PARENT, archived)
    lose(store, CHILD, 0)
    forget_bases(store, PARENT, archived)
    forget_bases(store, CHILD)
    after = restored(store)
    assert after.shards == 2
    assert {key: record(after, key) for key in KEYS} == before


def test_a_base_after_a_split_that_was_not_archived_is_not_used() -> None:
    """The base arrives before the log, and lacks the documents that left."""
    world, store, client = started(ArchiveConfig(every_ms=100, base_commands=30))
    fill(client, store, 3)
    store.run(500)
    before = {key: record(world, key) for key in KEYS}
    store.refuses = lambda name: name.startswith(LOGS)
    split(world, store)
    fill(client, store, 30, first=4, keys=next(key for key in KEYS if world.shard_of(key) == PARENT))
    store.run(500)
    assert store.bases(PARENT)[-1][1].end < 1 << 31
    after = restored(store)
    assert {key: record(after, key) for key in KEYS} == before


@pytest.mark.parametrize("latest", [False, True])
def test_a_split_that_only_bases_show_is_restored(latest: bool) -> None:
    """No archived log has the split, and the only base of the parent is from after it."""
    world, store, client = started(ArchiveConfig(every_ms=100, base_commands=10))
    fill(client, store, 1)
    store.run(500)
    heard = max(store.entries(SYSTEM_SHARD))
    split(world, store)
    fill(client, store, 4, first=2)
    store.run(500)
    lose(store, SYSTEM_SHARD, heard)
    forget_bases(store, SYSTEM_SHARD, heard)
    born = read_catalog(Archive(store, "")).splits[CHILD].at
    for base, end, _ in store.bases(PARENT):
        if end.end == 1 << 31:
            del store.objects[base.end]
    for name in store.names(LOGS):
        pieces = decode_log(name, store.objects[name], "")
        store.objects[name] = encode_log("", 1, [each for each in pieces if each[0].shard != PARENT or each[0].first > born])
    check_equal(restored(store, latest=latest), world)
    forget_bases(store, CHILD)
    with pytest.raises(ArchiveDamaged, match=f"shard {CHILD} is missing entries"):
        restored(store, latest=latest)


def test_a_range_comes_from_the_parent_although_another_child_lies_between_them() -> None:
    """Neither split is archived. Only the second child has a base."""
    world, store, client = started()
    fill(client, store, 1)
    store.run(500)
    archived = max(store.entries(PARENT))
    split(world, store)
    store.run(500)
    world.tell_system("split", {"shard": PARENT, "at": min(key_hash("tally", key) for key in KEYS) // 2})
    store.run(2_000)
    assert store.bases(ShardId(CHILD + 1))
    lose(store, PARENT, archived)
    lose(store, CHILD, 0)
    forget_bases(store, PARENT, archived)
    forget_bases(store, CHILD)
    for latest, shards in ((True, 4), (False, 2)):
        after = restored(store, latest=latest)
        assert after.shards == shards
        check_equal(after, world)


def test_a_base_that_is_newer_than_all_entries_is_enough() -> None:
    """The building burnt down when the base was complete, and what was shipped at the same time was not."""
    _, store, client = started(ArchiveConfig(every_ms=100, base_commands=30))
    fill(client, store, 6)
    store.run(500)
    records = store.bases(PARENT)[-1][2]
    assert len(records) > 1
    lose(store, PARENT, 1)
    after = restored(store, latest=True)
    for name, body in records:
        key = document_of(name).key
        assert record(after, key) == comparable(body)
        assert after.client().insist(Kind.SEND, key, "add", {"amount": 1}).epoch == restored_epochs(store) + 1


def restored_epochs(store: Store, number: int = 1) -> int:
    """What a restore adds to the epochs of timeline 0, if the old world has stood still since."""
    return (store.world.wall_ms // 1000 + number) * 1_000_000


def crash_and_recover(world: World, store: Store, *, dated: bool = True) -> None:
    """Lose two of three nodes for ever, and go on with the other one."""
    for name in ("n2", "n3"):
        world.nodes[name].crash()
    store.run(3_000)
    recover(world, "n2", "n3", dated=dated)


@pytest.mark.parametrize("based", thinned([True, False], 2), ids=["with a base of the new timeline", "without one"])
def test_a_shard_that_was_recovered_before_is_restored_in_a_later_epoch(based: bool) -> None:
    world, store, client = started()
    fill(client, store, 3)
    store.run(500)
    crash_and_recover(world, store)
    client = world.client("n1")
    fill(client, store, 3, first=4)
    store.run(500)
    new = [name for name in store.names(BASES) if "-0000/" not in name]
    assert new
    if not based:
        for name in new:
            del store.objects[name]
    after = restored(store)
    check_equal(after, world)
    epochs = [each.client("n1").insist(Kind.SEND, "a", "add", {"amount": 1}).epoch for each in (world, after)]
    assert epochs == [recovered_epoch(world, "a"), restored_epochs(store) + 1]
    assert epochs[0] < epochs[1]


def test_a_moment_before_a_recovery_has_what_the_survivor_lacked() -> None:
    """No command of the old timeline is later than the moment."""
    world, store, client = started()
    fill(client, store, 2)
    store.run(300)
    client = world.go_on_without(world.nodes[NODE])
    fill(client, store, 2, first=3)
    store.run(500)
    before, at_ms = {key: record(world, key) for key in KEYS}, world.wall_ms
    recover_from_the_first(world, store)
    after = restored(store, at_ms=at_ms)
    assert {key: record(after, key) for key in KEYS} == before
    check_equal(restored(store, at_ms=world.wall_ms), world)


def test_a_time_before_a_recovery_has_no_later_commands_of_idle_shards() -> None:
    """The survivor's log is empty, so nothing in the new timeline shows that it began later."""
    world, store, client = started()
    fill(client, store, 2)
    before, at_ms = {key: record(world, key) for key in KEYS}, world.wall_ms
    store.run(300)
    fill(client, store, 2, first=3)
    store.run(300)
    core = world.nodes[NODE].core
    for replica in 2 * list(core.replicas.values()):  # as after two days
        replica.compactor.cut_old_log(world.now_ms, core._turn)
    crash_and_recover(world, store)
    store.run(500)
    after = restored(store, at_ms=at_ms)
    assert {key: record(after, key) for key in KEYS} == before


def test_a_moment_before_the_oldest_bases_is_refused() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, base_every_ms=300))
    fill(client, store, 2)
    store.run(500)
    at_ms = world.wall_ms
    store.run(100)
    fill(client, store, 2, first=3)
    store.run(1_000)
    for shard in (PARENT, ShardId(2)):  # as when they are outdated
        *older, newest = [base for base, _, _ in store.bases(shard)]
        for base in older:
            del store.objects[base.end]
        for name in store.names(LOGS):
            pieces = decode_log(name, store.objects[name], "")
            store.objects[name] = encode_log("", 1, [each for each in pieces if each[0].shard != shard])
        assert newest.point == world.leader_of(shard).core.replicas[shard].applied
    fill(client, store, 1, first=5)
    store.run(200)
    with pytest.raises(InvalidRequest, match="reaches back to"):
        plan_restore(Archive(store, ""), at_ms)


def archived_again(store: Store, at_ms: float = math.inf) -> tuple[Store, Archive]:
    """The archive that the restored cluster writes."""
    after = restored(store, at_ms=at_ms, core=CoreConfig(archive=ArchiveConfig(every_ms=100)), cluster_id=b"second")
    second = Store(after)
    second.run(500)
    return second, Archive(second, after.cluster_id.hex())


def test_a_shard_that_was_restored_from_the_log_of_another_one_can_be_restored_again() -> None:
    """It ships the entry that split it off, so it appears to be its own parent."""
    world, store, client = started()
    fill(client, store, 1)
    split(world, store)
    store.run(300)
    forget_bases(store, CHILD)
    second, archive = archived_again(store)
    assert read_catalog(archive).splits[CHILD].shard == PARENT
    check_equal(restored(second), world)


def test_a_shard_that_the_restored_cluster_never_had_is_not_reported_missing() -> None:
    """The split of a shard that rested has no time, and comes back. That with the id before it does not."""
    world, store, client = started()
    fill(client, store, 1)
    at_ms = world.wall_ms
    store.run(300)
    fill(client, store, 1, first=2, keys=next(key for key in KEYS if world.shard_of(key) == PARENT))
    split(world, store)
    world.tell_system("split", {"shard": 2, "at": 3 << 30})
    store.run(1_000)
    found, missing = plan_restore(Archive(store, ""), at_ms).catalog.sources()
    assert (sorted(found), missing) == ([0, 1, 2, 4], {}), "what `moot backup restore` says"
    catalog = verify(archived_again(store, at_ms)[1])
    assert (catalog.problems, catalog.sources()[1]) == ({}, {})


@pytest.mark.parametrize("base_commands", [3, 1_000_000], ids=["in a base", "in the log"])
def test_code_that_only_documents_reference_is_reported_missing(base_commands: int) -> None:
    """The log of the system shard, which has the deployment, is not in the archive."""
    world, store, client = started(ArchiveConfig(every_ms=100, base_commands=base_commands))
    store.run(300)
    heard, codes = max(store.entries(SYSTEM_SHARD)), store.names(CODE)
    world.tell_system("deploy", {"space": "tally", "bundle": base64.b64encode(b"tally 2").decode()})
    store.run(1_000)
    fill(client, store, 1)
    store.run(300)
    lose(store, SYSTEM_SHARD, heard)
    forget_bases(store, SYSTEM_SHARD, heard)
    for name in set(store.names(CODE)).difference(codes):
        del store.objects[name]
    with pytest.raises(ArchiveDamaged, match=r"code/\w+ is missing") as refused:
        plan_restore(Archive(store, ""))
    assert refused.value.details["object"] in verify(Archive(store, "")).problems
    if base_commands > 3:
        moment = datetime.fromisoformat(refused.value.message.split("'")[1])
        assert record(restored(store, at_ms=moment.timestamp() * 1000), "a").alive


def test_commands_are_archived_after_their_code() -> None:
    """The log of the system shard, which has the deployment, may come from another node, and later."""
    world, store, client = started(ArchiveConfig(every_ms=100))
    store.run(300)
    heard = max(store.entries(SYSTEM_SHARD))
    store.refuses = lambda name: name.startswith(CODE)
    world.tell_system("deploy", {"space": "tally", "bundle": base64.b64encode(b"tally 2").decode()})
    fill(client, store, 1)
    store.run(500)
    lose(store, SYSTEM_SHARD, heard)
    assert not verify(Archive(store, "")).problems
    store.refuses = lambda name: False
    store.run(4_000)
    lose(store, SYSTEM_SHARD, heard)
    after = restored(store)
    assert {key: record(after, key) for key in KEYS} == {key: record(world, key) for key in KEYS}
    assert after.client().insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
