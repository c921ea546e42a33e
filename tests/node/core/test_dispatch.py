"""Tests for which items the inbox passes on and to whom, with scripted replicas and components."""

from contextlib import nullcontext
from inspect import signature
from unittest.mock import Mock

import pytest

from cluster.foundation.session.operations import Kind, Operation
from cluster.node.core import inbox
from cluster.node.core.containment import Containment
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.schedule import Schedule
from cluster.raft.messages import AppendEntries, AppendEntriesReply, RequestVote, Run
from cluster.router.routing import RoutingTable
from cluster.shard.map.map import bootstrap
from cluster.shard.messages import ready
from cluster.shard.messages.divergence import AppliedItem, CompareReply, HealedItem
from cluster.shard.messages.files import FileArchived
from cluster.shard.messages.halts import AbortQuery, HaltQuery
from cluster.shard.model.entries import Abort

ROUTING = RoutingTable("n1", bootstrap(["n1"], 1, 1))
HEALTHY = {
    "replica.id": 1,
    "replica.replica": 1,
    "replica.raft.configuration.learners": (),
    "replica.raft.may_wait": False,
    **dict.fromkeys(["replica.health.no_room", "replica.health.failed", "replica.health.stalled"], ""),
    **dict.fromkeys(["traces.logged", "traces.forwarded", "divergences.compares"], False),
    **dict.fromkeys(["recovery.is_loaded", "recovery.withholds_vote", "routes.commits", "archiver.uses_other_archive"], False),
    **dict.fromkeys(["replica.members.names", "replica.members.admits", "replica.give_way", "bundles.receive"], True),
}
QUESTIONS = ("may_wait", "is_loaded", "withholds_vote", "commits", "uses_other_archive", "names", "admits", "give_way")
VOTE = ready.RaftItem(1, 2, 1, RequestVote(1, 0, 0, False))
STRANGER = {"replica.members.names": False}
OUTSIDER = STRANGER | {"replica.members.admits": False}


class Recorder:
    """A stand-in for a component, which records its calls except for `QUESTIONS`.

    state: by path, the value of an attribute, the result of a method, or KeyError for a method that raises it.
    """

    def __init__(self, path, state, calls):
        self._path, self._state, self._calls = path, state, calls

    def __getattr__(self, name):
        path = f"{self._path}.{name}"
        if name not in (*QUESTIONS, "receive") and self._state.get(path, KeyError) is not KeyError:
            return self._state[path]
        return Recorder(path, self._state, self._calls)

    def __call__(self, *arguments):
        if not self._path.endswith(QUESTIONS):
            self._calls[self._path] = arguments
        if (result := self._state.get(self._path)) is KeyError:
            raise result
        return result


class Receiver:
    """An inbox with replica 1 of shard 1, whose peer n2 has replica 2."""

    def __init__(self, state=None, **given):
        self.calls, state = {}, HEALTHY | (state or {})
        self.schedule, self.turn, self.containment = Schedule(), ready.ReadyBuilder(), Containment()
        parts = {name: Recorder(name, state, self.calls) for name in [*signature(inbox.Inbox).parameters, "replica"]}
        vars(parts["context"]).update(
            replicas={1: parts.pop("replica")},
            schedule=self.schedule,
            turn=self.turn,
            containment=self.containment,
            routing=ROUTING,
            connected={"n2"},
            liveness=Mock(silent=()),
        )
        self.inbox = inbox.Inbox(**parts | {"identified": {"n2"}} | given)

    def receive(self, item, lane=Lane.RAFT):
        """Return the names of the methods that an item reaches."""
        self.calls.clear()
        self.schedule.tasks_due = False
        (frame,) = (frames.pack_raft if lane is Lane.RAFT else frames.pack_bulk)([item])
        self.garbage = self.inbox.on_frame("n2", lane, frame, 0)
        return set(self.calls)


def append(*payloads):
    return ready.RaftItem(1, 2, 1, AppendEntries(1, 0, 0, 0, [Run(1, 1, list(payloads))] if payloads else []))


@pytest.mark.parametrize(
    ("state", "removal", "reached", "told"),
    [
        ({}, "removed", {"replica.receive"}, False),
        ({"replica.replica": 4}, None, {"lifecycle.on_stray"}, False),
        ({"recovery.is_loaded": True}, None, {"replica.receive"}, False),
        (STRANGER, None, {"replica.receive"}, False),
        (STRANGER, "removed", set(), True),
        (STRANGER | {"recovery.is_loaded": True}, "removed", set(), False),
        (STRANGER | {"recovery.withholds_vote": True}, None, set(), False),
        (OUTSIDER, None, set(), False),
        (OUTSIDER | {"replica.raft.configuration.learners": (2,)}, None, {"replica.members.disown", "replica.receive"}, False),
    ],
)
def test_a_message_reaches_raft_only_from_a_node_that_may_host_its_sender(monkeypatch, state, removal, reached, told):
    monkeypatch.setattr(inbox, "removal_of", lambda *_: removal)
    node = Receiver(state)
    assert node.receive(VOTE) == reached
    assert node.turn.raft_now == ({"n2": [removal]} if told else {})
    assert (bool(node.schedule.ready), node.schedule.tasks_due) == ("replica.receive" in reached, False)


def test_a_message_that_may_wait_schedules_no_step():
    node = Receiver({"replica.raft.may_wait": True})
    assert (node.receive(VOTE), node.schedule.ready) == ({"replica.receive"}, {})


@pytest.mark.parametrize(
    ("item", "commits", "accepted", "left"),
    [
        (VOTE, True, True, 5),
        (append(), True, True, 5),
        (append(b"", b""), True, True, 5),
        (append(b"", b"ab"), True, False, 5),
        (append(b"", b"ab"), False, True, 3),
        (ready.RaftItem(1, 2, 1, AppendEntries(2, 0, 0, 0, [Run(1, 1, [b"ab"]), Run(2, 2, [b""])])), True, False, 5),
        (append(b"abc", b"de"), False, True, 0),
        (append(b"abc", b"def"), False, False, 5),
    ],
)
def test_a_full_disk_accepts_only_entries_that_the_quorum_needs_and_that_fit_the_budget(item, commits, accepted, left):
    node = Receiver({"replica.health.no_room": "full", "routes.commits": commits})
    assert node.inbox.entries_bytes == 0
    node.inbox.entries_bytes = 5
    assert (bool(node.receive(item)), node.inbox.entries_bytes) == (accepted, left)
    assert Receiver({"routes.commits": commits}).receive(item) == {"replica.receive"}


@pytest.mark.parametrize("traced", [False, True])
def test_only_an_acknowledgement_of_traced_entries_is_recorded_as_stored(traced):
    node = Receiver({"traces.logged": traced})
    for rejected in (False, True):
        node.receive(ready.RaftItem(1, 2, 1, AppendEntriesReply(3, 7, rejected, 0, 0)))
        assert node.calls.get("traces.record_stored") == ((1, 3, 7, "n2") if traced and not rejected else None)
    assert node.receive(VOTE) == {"replica.receive"}


TRANSFERRED = {"replica.members.note_sender", "transfers.on_item", "context.replica_changed"}
DONE, APPLIED = ready.SnapshotClose(1, 2, 1, 1, True), AppliedItem(1, 2, 1, 0, 5, 0)


@pytest.mark.parametrize(
    ("state", "item", "reached"),
    [
        ({}, DONE, TRANSFERRED | {"archiver.tell"}),
        ({}, ready.SnapshotClose(1, 2, 1, 1, False), TRANSFERRED),
        (STRANGER, ready.SnapshotRequest(1, 2), TRANSFERRED),
        ({}, ready.SnapshotRequest(2, 2), set()),
        ({"replica.health.failed": "bug"}, DONE, set()),
        (OUTSIDER, DONE, set()),
        ({}, CompareReply(1, 2, 1, 0, []), {"divergences.on_item", "context.replica_changed"}),
        ({}, CompareReply(2, 2, 1, 0, []), set()),
        ({}, CompareReply(1, 2, 4, 0, []), set()),
        (STRANGER, CompareReply(1, 2, 1, 0, []), set()),
    ],
)
def test_transfers_and_comparisons_concern_only_members_and_are_followed_by_housekeeping(state, item, reached):
    node = Receiver(state)
    assert node.receive(item, Lane.BULK) == reached
    assert (bool(node.schedule.moved), node.schedule.tasks_due, node.garbage) == (bool(reached), True, 0)


def test_a_report_of_a_repair_is_validated_before_the_detector_gets_it():
    node = Receiver()
    assert (node.receive(HealedItem(1, 2, 1, "a", "", b"")), node.garbage) == (set(), 1)
    assert node.receive(HealedItem(1, 2, 1, "a", "a", b"")) == {"divergences.on_healed", "context.replica_changed"}


@pytest.mark.parametrize(
    ("state", "changed", "wakes"),
    [
        ({}, False, False),
        ({"divergences.compares": True}, False, True),
        ({"replica.health.stalled": "no code"}, True, False),
        ({"replica.health.stalled": "no code", "replica.give_way": False}, False, False),
    ],
)
def test_a_digest_causes_more_work_only_if_it_starts_a_comparison_or_unseats_a_stalled_leader(state, changed, wakes):
    node = Receiver(state)
    assert node.receive(APPLIED) == {"divergences.on_applied", *["context.replica_changed"] * changed}
    assert (node.schedule.tasks_due, node.schedule.moved) == (wakes, {})


def test_a_file_counts_as_archived_unless_the_sender_uses_another_archive():
    item = FileArchived("a" * 64)
    assert Receiver().receive(item) == Receiver(archiver=None).receive(item) == {"file_index.note_archived"}
    assert Receiver({"archiver.uses_other_archive": True}).receive(item) == set()


def test_news_of_the_archive_is_ignored_by_a_node_without_one():
    assert Receiver().receive(ready.ArchivedItem([])) == {"archiver.on_item"}
    node = Receiver(archiver=None)
    assert (node.receive(ready.ArchivedItem([])), node.receive(DONE, Lane.BULK)) == (set(), TRANSFERRED)


@pytest.mark.parametrize(
    ("item", "method", "handler"),
    [
        (VOTE, "replica.receive", "context.contain"),
        (AbortQuery(HaltQuery(1, 2, 1, 1, 0, "a", "a"), Abort("time", "", "")), "aborts.on_query", "context.contain"),
        (ready.AbsentItem(2, 1), "lifecycle.on_absent", "fail_peer"),
        (ready.InquiryItem(1, 1), "lifecycle.on_inquiry", "fail_peer"),
        (ready.ArchivedItem([]), "archiver.on_item", None),
    ],
)
def test_an_exception_is_confined_to_the_scope_of_its_item_and_keeps_earlier_writes(item, method, handler):
    node = Receiver({method: KeyError})
    node.turn.batch.operations.append("earlier")
    with nullcontext() if handler else pytest.raises(KeyError):
        assert node.receive(item) == {method, handler}
    assert (node.turn.complete, node.containment.node_wide.error) == (1, None)


def test_an_exception_of_the_archiver_after_a_transfer_stops_the_node():
    node = Receiver({"archiver.tell": KeyError})
    node.receive(DONE, Lane.BULK)
    assert isinstance(node.containment.node_wide.error, KeyError)


@pytest.mark.parametrize(
    ("kinds", "traces", "reached"),
    [
        ([Kind.READ], [], {"routes.submit_here"}),
        ([Kind.READ], [(1, b"trace")], {"routes.submit_here", "traces.record_arrival"}),
        ([Kind.CONTROL], [], {"control.take_requests"}),
        ([], [], set()),
    ],
)
def test_forwarded_operations_go_to_their_shard_or_to_the_admin_queue_and_end_a_pause_of_heartbeats(kinds, traces, reached):
    item = ready.ForwardItem(1, 7, [Operation(1, kind, "a", "a", "") for kind in kinds], traces)
    assert Receiver().receive(item) == reached | {"context.pacer.wanted.add"}


@pytest.mark.parametrize("traced", [False, True])
def test_answers_are_traced_only_while_traced_operations_are_in_flight(traced):
    reached = Receiver({"traces.forwarded": traced}).receive(ready.AnswerItem(7, [], []))
    assert reached == {"streams.handle_responses", *["traces.record_replies"] * traced}


def test_a_reset_gives_up_everything_in_flight_with_its_sender():
    node = Receiver()
    node.schedule.ready[1] = None
    assert node.receive(ready.ResetItem()) == {
        "reassembly.forget",
        "bundles.responses_lost",
        "streams.node_lost",
        "replica.request_tracker.close_node",
    }


@pytest.mark.parametrize("stored", [False, True])
def test_only_a_bundle_that_was_stored_resumes_waiting_replicas(stored):
    reached = Receiver({"bundles.receive": stored}).receive(ready.BundleReply(b"hash", b"code"), Lane.BULK)
    assert ("compilations.retry_apply" in reached) == stored
