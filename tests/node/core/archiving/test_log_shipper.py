"""Tests for assembling log objects: what each contains, when it is uploaded, and which markers follow it."""

import math

import pytest

from cluster.documents.runtime import ERASE_CHANNEL
from cluster.ids import DocumentId
from cluster.node.core.archiving.logs import LogShipper
from cluster.shard.archive.erasure_markers import ErasureMarkerName, decode_erased
from cluster.shard.archive.hints import IsolationHint
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import DAY_MS, ERASED, HINTS, LOGS, log_name
from cluster.shard.model.entries import CommandKind, Isolation, with_isolations
from cluster.shard.model.purge_summary import hash_of
from tests.node.core.archiving.stub_node import CLUSTER, SPLIT, START_MS, Node, find_key, make_command, make_entry, make_row
from tests.seeds import chance

ENTRY = make_entry(make_command())
HOUR_MS = 3_600_000


def start(*shards, object_bytes=1 << 20):
    """Return a node that ships every 100 ms, its first replica, and its shipper."""
    node = Node(*shards or [1])
    node.shipped, node.unreadable, node.codes = [], [], set()

    def record(shipped, now_ms):
        node.shipped.append(shipped)
        for part in shipped.parts:
            node.replicas[part.shard].set_progress(through=part.last)
            shipper.look_at(node.replicas[part.shard], now_ms)

    calls = (record, lambda replica, error, now_ms: node.unreadable.append(replica.id))
    limits = (100, object_bytes, lambda *given: node.clocks.stamp(*given), node.codes.issuperset)
    shipper = LogShipper("n1", 7, node.metadata, node.cluster_id, node.replicas, node.uploads, *calls, *limits)
    node.shipper = node.drive(shipper, lambda: shipper.tick(node.now_ms, node.clocks.read_ms(node.now_ms), node.slice()))
    return node, next(iter(node.replicas.values())), shipper


def commit(node, replica, *payloads):
    replica.commit(*payloads)
    node.shipper.look_at(replica, node.now_ms)


def take_parts(node):
    """Return the shard, first and last index of the parts of each object since the last call."""
    shipped, node.shipped = node.shipped, []
    return [sorted((part.shard, part.first, part.last) for part in each.parts) for each in shipped]


@pytest.mark.parametrize("is_late", [False, True])
def test_every_settled_entry_is_archived_once_and_in_order(is_late):
    random = chance()
    node, _, _ = start(1, 2, 3, object_bytes=3 * len(ENTRY))
    node.is_late = is_late
    for step in range(60):
        replica = node.replicas[random.randint(1, 3)]
        replica.raft.entries_max = random.randint(1, 3)
        commit(node, replica, *[make_entry(make_command(), at_ms=START_MS + step)] * random.randint(1, 4))
        node.hang(*[LOGS] * (random.random() < 0.3))
        node.tick() if random.random() < 0.5 else node.run(random.randrange(150))
        assert len(node.in_flight) + len(node.uploads.outgoing) <= 1
    node.hang()
    node.run(1_000)

    archived = {shard: [] for shard in node.replicas}
    for number, name in enumerate(node.store.names(LOGS), 1):
        assert name == log_name(START_MS, "n1", 7, number)
        for part, runs in decode_log(name, node.store.read(name), CLUSTER):
            archived[part.shard] += [(run.term, payload) for run in runs for payload in run.payloads]
    assert archived == {shard: replica.raft.log for shard, replica in node.replicas.items()}


def test_only_a_full_or_hurried_object_is_followed_before_the_interval():
    node, replica, shipper = start(object_bytes=2 * len(ENTRY))
    replica.raft.entries_max = 1
    commit(node, replica, *[ENTRY] * 5)
    node.run(10)
    assert take_parts(node) == [[(1, 1, 2)], [(1, 3, 4)], [(1, 5, 5)]]

    commit(node, replica, ENTRY)
    node.hang(LOGS)
    node.run(150)
    commit(node, replica, ENTRY)
    node.hang()
    node.run(49)
    assert take_parts(node) == [[(1, 6, 6)]]
    assert shipper.deadline_ms == 210

    shipper.hurry(node.now_ms)
    node.tick()
    commit(node, replica, ENTRY)
    shipper.hurry(node.now_ms)
    node.hang(LOGS)
    node.run()
    assert len(node.in_flight) == 1
    node.hang()
    node.run()
    assert take_parts(node) == [[(1, 7, 7)], [(1, 8, 8)]]

    commit(node, replica, ENTRY)
    node.run(100)
    assert [each.began_ms for each in node.shipped] == [309]
    assert shipper.deadline_ms == 6 * HOUR_MS


def test_an_expired_slice_interrupts_the_object_and_a_deposed_leader_adds_nothing():
    node, replica, shipper = start(1, 2, 3, 4, 5)
    for each in node.replicas.values():
        commit(node, each, ENTRY, ENTRY)
    replica.settled, node.replicas[2].serves, node.is_late = 1, False, True
    node.replicas[5].serves, node.replicas[5].raft.snapshot.index = False, 2
    del node.replicas[3]
    node.replicas[4].raft.damaged = {2}
    node.tick()
    assert shipper.busy
    assert not node.uploads.outgoing

    node.run()
    assert take_parts(node) == [[(1, 1, 1)]]
    assert node.unreadable == [4]


def test_idle_shards_are_reported_every_six_hours_and_in_the_first_object_of_a_day():
    node, replica, _ = start(1, 2, 3, 4, 5)
    node.now_ms = 17 * HOUR_MS
    for shard in (2, 3, 4):
        node.replicas[shard].commit(ENTRY)
        node.replicas[shard].set_progress(through=1)
    node.replicas[3].serves = False
    node.replicas[4].raft.configure(recovered=(2,))
    commit(node, replica, ENTRY)
    node.run(6 * HOUR_MS - 1)
    assert take_parts(node) == [[(1, 1, 1), (2, 2, 1)]]

    node.run(1)
    assert take_parts(node) == [[(1, 2, 1), (2, 2, 1)]]
    for _ in range(2):
        commit(node, replica, ENTRY)
        node.run(HOUR_MS)
    assert take_parts(node) == [[(1, 2, 2)], [(1, 3, 3), (2, 2, 1)]]


def test_an_object_is_named_by_the_latest_time_of_its_shards():
    node, replica, _ = start(1, 2)
    node.clocks.stamp = lambda replica, wall_ms: wall_ms - replica.id * DAY_MS
    commit(node, replica, ENTRY)
    commit(node, node.replicas[2], ENTRY)
    node.run()

    assert node.asked == [log_name(START_MS - DAY_MS, "n1", 7, 1)]


@pytest.mark.parametrize(("cut", "parts"), [(2, [(1, 3, 3)]), (3, [(1, 4, 3)])])
def test_a_truncated_log_reveals_its_gap_even_if_no_entry_follows(cut, parts):
    node, replica, _ = start()
    commit(node, replica, ENTRY, ENTRY, ENTRY)
    replica.raft.snapshot.index = cut
    node.run()

    assert take_parts(node) == [parts]


@pytest.mark.parametrize(("settled", "parts"), [(3, [[(1, 1, 1)]]), (5, [[(1, 1, 1)], [(1, 2, 4)], [(1, 5, 5)]])])
def test_a_fork_is_archived_together_with_the_splits_that_follow_it(settled, parts):
    node, replica, _ = start(object_bytes=1)
    commit(node, replica, ENTRY, b"", SPLIT, SPLIT, ENTRY, SPLIT)
    replica.raft.configure(recovered=(2,), lines=(9,), inherited=1)
    replica.raft.entries_max, replica.settled = 1, settled
    node.run()

    assert {(part.timeline, part.inherited) for each in node.shipped for part in each.parts} == {(9, 1)}
    assert take_parts(node) == parts


@pytest.mark.parametrize(("arrives_ms", "uploaded_ms"), [(30, 40), (math.inf, 10_000)])
def test_an_object_waits_up_to_ten_seconds_for_its_code_and_only_once(arrives_ms, uploaded_ms):
    node, replica, shipper = start()
    create, heal = make_command(CommandKind.CREATE, code=b"new"), make_command(CommandKind.HEAL)
    node.codes.add(heal.code_hash)
    commit(node, replica, make_entry(heal), make_entry(create, heal), ENTRY)
    node.run(min(arrives_ms, uploaded_ms - 1))
    node.codes |= {b"new"} if arrives_ms < math.inf else set()
    node.run(uploaded_ms - 1 - node.now_ms)
    assert not node.asked

    node.run(1)
    commit(node, replica, make_entry(create))
    node.run(100)
    assert [each.healed for each in node.shipped] == [{1: 2}, {}]
    assert (b"new" in shipper.overdue) == (arrives_ms == math.inf)


@pytest.mark.parametrize("evidence", ["erased", "rejected", "moved", "incomplete", "purged", "corrupt"])
def test_an_erasure_gets_a_marker_unless_the_history_shows_that_it_was_rejected(evidence):
    node, replica, _ = start()
    key = find_key(2 if evidence == "moved" else 1)
    erase = make_command(CommandKind.ERASE, key, ERASE_CHANNEL)
    commit(node, replica, SPLIT + ERASE_CHANNEL.encode(), b"", make_entry(make_command(key=key), erase))
    node.put_row(replica, key, (1, 1), make_row(command=erase, entry=3 if evidence == "erased" else 2))
    replica.incomplete, replica.cache.purged.changed = evidence == "incomplete", 3 if evidence == "purged" else 2
    if evidence == "corrupt":
        node.corrupt_history()
    node.run()

    markers = {name: decode_erased(name, node.store.read(name), CLUSTER) for name in node.store.names(ERASED)}
    expected = {str(ErasureMarkerName(1, 0, 3, 1)): hash_of(CLUSTER, DocumentId("s", key))}
    assert markers == ({} if evidence == "rejected" else expected)


def test_an_object_counts_as_archived_only_after_the_hints_for_its_unsafe_isolations():
    node, replica, _ = start()
    isolations = [Isolation(index, 0, "s", "a", "", (1, 1), epoch) for index, epoch in [(1, 2), (2, 0), (3, 2)]]
    commit(node, replica, ENTRY, ENTRY, ENTRY, with_isolations(make_entry(), *isolations), b"")
    replica.raft.configure(recovered=(5,))
    hints = [str(IsolationHint(1, 0, index, 4)) for index in (1, 3)]
    node.hang(hints[1])
    node.run()
    assert node.take_asked(HINTS) == hints
    assert not node.shipped

    node.hang()
    node.run()
    assert take_parts(node) == [[(1, 1, 5)]]
