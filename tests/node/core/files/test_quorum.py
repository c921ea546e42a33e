"""Tests how a leader learns that a majority has an upload, and that the target of a move has all files of a shard."""

import math

import pytest

from cluster.errors import InvalidRequest
from cluster.node.core.files import catch_up, verifier
from cluster.node.core.files.quorum import ASK_AGAIN_MS, KNOWN_MS
from cluster.node.core.snapshot.missing import missing_from
from cluster.shard.messages.files import FilesQuery, FilesReply, HoldQuery, HoldReply, HoldRequest
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.files.file_node import NAME, FileNode, hold_of
from tests.node.core.snapshot.stubs import Stub, raise_damage

FILM = b"film"
HOLD = hold_of(FILM)
UPLOAD = (NAME, HOLD.upload)
CONFIRMED, DENIED, QUERY = HoldReply(*NAME, "u", HOLD), HoldReply(*NAME, "u", None), HoldQuery(*NAME, "u")


def start_leader(*, has_hold=True, has_file=True):
    node = FileNode()
    node.add_replica(leads=True)
    if has_file:
        node.store(FILM)
    if has_hold:
        node.files.keep(HOLD, node.turn.batch)
    node.files.want(UPLOAD)
    return node, node.task.quorum


def poll(node, now_ms):
    node.task.quorum.tick(now_ms)
    return dict(node.end_turn())


def test_a_leader_repeats_its_request_until_a_majority_has_the_file():
    node, quorum = start_leader()
    assert quorum.deadline_ms == -math.inf
    assert poll(node, 0) == dict.fromkeys(["n2", "n3"], HoldRequest(1, HOLD))
    assert (node.turn.files_kept, quorum.deadline_ms, poll(node, ASK_AGAIN_MS - 1)) == (["u"], ASK_AGAIN_MS, {})

    quorum.on_reply("n2", CONFIRMED, 1)
    assert list(poll(node, ASK_AGAIN_MS)) == ["n3"]
    node.files.note_holder("n1", "u")
    assert (poll(node, 2 * ASK_AGAIN_MS), node.files.wanted, quorum.deadline_ms) == ({}, {}, math.inf)

    quorum.on_reply("n3", CONFIRMED, 1)
    assert (node.files.holders, node.files.lacking) == ({"u": {"n1", "n2"}}, {})
    node.files.want(UPLOAD)
    assert quorum.deadline_ms == -math.inf


@pytest.mark.parametrize(
    ("voters", "outgoing", "silent", "asked"),
    [((1, 2), (), set(), ["n2"]), ((1,), (), set(), []), ((1,), (2, 3), set(), ["n2", "n3"]), ((1, 2, 3), (), {"n2"}, ["n3"])],
)
def test_both_halves_of_a_configuration_need_a_strict_majority(voters, outgoing, silent, asked):
    node, _ = start_leader()
    node.context.replicas[1].raft.configuration = Stub(voters=voters, outgoing=outgoing)
    node.context.silent = silent
    node.files.note_holder("n1", "u")
    assert list(poll(node, 0)) == asked


def test_a_former_leader_drops_its_requests():
    node, _ = start_leader()
    node.context.replicas[1].leads = False
    assert (poll(node, 0), node.files.wanted) == ({}, {})


def test_denials_of_an_unknown_upload_are_remembered_for_a_limited_time():
    node, quorum = start_leader(has_hold=False, has_file=False)
    for start_ms in (0, 100_000):
        node.files.want(UPLOAD)
        assert poll(node, start_ms) == {"n2": QUERY, "n3": QUERY}
        quorum.on_reply("n2", DENIED, start_ms)
        quorum.on_reply("n3", DENIED, start_ms)

        for now_ms in (start_ms + ASK_AGAIN_MS, start_ms + KNOWN_MS):
            assert (poll(node, now_ms), quorum.deadline_ms) == ({}, now_ms + ASK_AGAIN_MS)
            assert (node.files.unknown, node.files.holders) == ({UPLOAD: {"n1", "n2", "n3"}}, {})
        poll(node, quorum.deadline_ms)
        assert node.files.wanted == node.files.unknown == {}


def test_a_new_leader_adopts_the_hold_of_a_voter_and_asks_the_others_at_once():
    node, quorum = start_leader(has_hold=False, has_file=False)
    poll(node, 0)
    quorum.on_reply("n3", DENIED, 1)
    quorum.on_reply("n2", CONFIRMED, 1)
    assert (node.files.holds, node.files.lacking, node.files.unknown) == ({"u": HOLD}, {HOLD.hash: 4}, {})
    assert (poll(node, 1), node.turn.files_kept) == ({"n3": HoldRequest(1, HOLD)}, [])


def test_only_denials_since_the_leader_needed_the_file_count():
    node, _ = start_leader(has_file=False)
    node.files.lacked_by[HOLD.hash] = node.files.unknown[UPLOAD] = {"n1", "n2"}
    assert (list(poll(node, 0)), node.files.lacking) == (["n2", "n3"], {HOLD.hash: 4})

    node.files.lacked_by[HOLD.hash] = {"n1", "n2"}
    assert (list(poll(node, ASK_AGAIN_MS)), node.files.unknown) == (["n3"], {UPLOAD: {"n1", "n2"}})


def test_a_queued_promise_is_kept_and_its_file_is_fetched():
    node = FileNode()
    node.files.promise(HOLD)
    assert node.task.deadline_ms == node.task.quorum.deadline_ms == -math.inf
    assert len(node.tick(0)) == 1
    assert (node.files.holds, node.task.quorum.deadline_ms) == ({"u": HOLD}, math.inf)


def test_a_voter_confirms_a_hold_only_with_the_file_and_never_shortens_it():
    node = FileNode()
    quorum = node.task.quorum
    with pytest.raises(InvalidRequest):
        quorum.on_request("n2", HoldRequest(2, HOLD), 0)
    quorum.on_request("n2", HoldRequest(1, HOLD), 0)
    node.add_replica()
    node.files.no_room = "full"
    quorum.on_request("n2", HoldRequest(1, HOLD), 0)
    quorum.on_query("n2", QUERY, 0)
    assert (node.files.holds, node.end_turn()) == ({}, [("n2", DENIED)])

    node.files.no_room = ""
    quorum.on_request("n2", HoldRequest(1, HOLD), 0)
    quorum.on_query("n2", QUERY, 0)
    assert (node.files.holds, node.files.lacking, node.end_turn()) == ({"u": HOLD}, {HOLD.hash: 4}, [("n2", DENIED)])

    node.store(FILM)
    quorum.on_query("n2", QUERY, 0)
    assert (node.turn.sync_needed, node.end_turn()) == (True, [("n2", CONFIRMED)])
    for until_ms, kept_ms in [(999, 1_000), (1_001, 1_001)]:
        quorum.on_request("n2", HoldRequest(1, hold_of(FILM, until_ms)), 0)
        assert (node.files.holds["u"].until_ms, len(node.end_turn())) == (kept_ms, 1)


@pytest.mark.parametrize("is_corrupt", [False, True])
@pytest.mark.parametrize("leads", [False, True])
def test_an_earlier_copy_of_a_file_counts_only_if_it_is_intact(leads, is_corrupt, monkeypatch):
    monkeypatch.setattr(verifier, "PARTS_AT_ONCE", 1)
    node = FileNode()
    node.add_replica(leads=leads)
    data = bytes(PART_BYTES + 1)
    hold = hold_of(data)
    receipt = node.files.store.find(node.store(data)).receipt
    if is_corrupt:
        node.engine.corrupt(Family.BUNDLES, keys.file_part(receipt, 1), b"rotten")

    def is_confirmed():
        return bool(node.turn.files_kept) or any(isinstance(item, HoldReply) for _, item in node.end_turn())

    if leads:
        node.files.keep(hold, node.turn.batch)
        node.files.want(UPLOAD)
        node.task.quorum.tick(0)
    else:
        node.task.quorum.on_request("n2", HoldRequest(1, hold), 0)
    assert (is_confirmed(), node.task.quorum.deadline_ms) == (False, -math.inf)
    node.task.quorum.tick(0)
    assert (is_confirmed(), hold.hash in node.files.lacking) == (not is_corrupt, is_corrupt)


def test_a_move_polls_its_target_and_trusts_the_reply_for_a_limited_time():
    node = FileNode()
    tracker, replica = node.task.catch_up, node.add_replica(1, FILM)
    assert tracker.has_all(node.add_replica(2), "n2", 0), "the shard has no files"

    tracker.on_reply("n2", FilesReply(1, 0), 0)
    for now_ms, queries in [(0, 1), (catch_up.ASK_AGAIN_MS - 1, 0), (catch_up.ASK_AGAIN_MS, 1)]:
        assert (tracker.has_all(replica, "n2", now_ms), node.end_turn()) == (False, [("n2", FilesQuery(1))] * queries)

    tracker.on_reply("n2", FilesReply(1, 0), 500)
    assert tracker.has_all(replica, "n2", 499 + catch_up.KNOWN_MS)
    tracker.on_reply("n2", FilesReply(1, 0), 600)
    replica.stored.named_files = raise_damage
    assert not tracker.has_all(replica, "n2", 500 + catch_up.KNOWN_MS), "an unsolicited reply does not count"


@pytest.mark.parametrize(("configured", "unsafe"), [(3, 5), (5, 3)])
@pytest.mark.parametrize("healthy_at", [None, 4, 5])
def test_a_successor_must_have_applied_the_configuration_and_all_isolations(configured, unsafe, healthy_at):
    node = FileNode()
    tracker, replica = node.task.catch_up, node.add_replica()
    replica.raft.configured_index, replica.isolations = configured, Stub(unsafe_at=unsafe)
    assert not tracker.can_take_over(replica, "n2", 0)
    tracker.on_reply("n2", FilesReply(1, healthy_at), 0)
    assert tracker.can_take_over(replica, "n2", 0) == (healthy_at == 5)


def test_a_target_replies_once_it_has_all_files_that_a_reachable_node_may_supply():
    node, builds = FileNode(), []
    replica = node.add_replica(1, FILM)
    replica.cache = Stub(indexer=Stub(progress={"album": None}, is_building=False))
    node.task.catch_up.note_build = lambda *build: builds.append(build)

    def query(*building, shard=1):
        node.task.catch_up.on_query("n2", FilesQuery(shard, building), 9)
        return [reply.healthy_at for _, reply in node.end_turn()]

    assert (query(shard=2), query(), query("album"), query("album", "other")) == ([], [7], [7], [])
    assert builds == [("n2", 1, 9)] * 2
    replica.health.no_room, replica.cache.indexer.is_building = "full", True
    assert (query("album"), query()) == ([], [0])

    replica.health.may_lead = replica.cache.indexer.is_building = False
    node.files.need(HOLD.hash, 4)
    node.files.lacked_by[HOLD.hash] = {"n1", "n2"}
    assert query() == []
    node.context.silent = {"n3"}
    node.context.connected.add("stranger")
    assert query() == [0]
    node.context.silent, node.files.lacked_by[HOLD.hash] = {"n2", "n3"}, {"n1"}
    assert query() == [], "the leader that asks is reachable"


def test_files_count_as_missing_whenever_that_cannot_be_ruled_out():
    node = FileNode()
    replica, empty = node.add_replica(1, FILM), node.add_replica(2)
    node.files.need("00", 1)
    assert missing_from(replica, node.files, lookups_max=1) == (False, False, None)
    assert [missing_from(each, node.files, lookups_max=0).files for each in (replica, empty)] == [True, False]

    node.files.unread[1], empty.stored.names_file, empty.wants_snapshot = None, raise_damage, True
    assert [missing_from(each, node.files)[:2] for each in (replica, empty)] == [(False, True), (True, True)]

    receiving, blank = node.add_replica(3), node.add_replica(4)
    receiving.stored.partial, blank.raft.configuration.voters = Stub(), ()
    assert [missing_from(each, node.files)[:2] for each in (receiving, blank)] == [(True, True), (True, False)]
