"""Tests for the conditions under which a node invites, creates and removes replicas. Its other parts are stand-ins."""

from types import SimpleNamespace as Stub
from unittest.mock import call

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidRequest
from cluster.node.core.replicas.custody import RECOVERED, REMOVED
from cluster.node.core.replicas.lifecycle import ReplicaLifecycle
from cluster.raft.events import Campaign
from cluster.raft.messages import AppendEntriesReply, RequestVote
from cluster.shard.map.map import Placement
from cluster.shard.messages.ready import AbsentItem, InquiryItem, InviteItem, RaftItem, RemovedItem
from cluster.shard.recovery.sources import TERMS_SKIPPED
from tests.node.core.replicas.stand_ins import WHOLE, Spy, build_node, build_record, build_replica, configure

VOTE = RequestVote(7, 0, 0, False)


@pytest.fixture
def node():
    node = build_node()
    node.outbox.written = 8
    node.held.open = lambda record, now_ms: build_replica(replica=record.replica)
    node.held.without_split_off = lambda shard, term: shard
    node.lifecycle = ReplicaLifecycle(node, node.held, node.lost_logs, node.custody, node.aside, node.recovery, node.outbox)
    return node


def take_sent(node):
    return [(peer, item) for peer, items in node.turn.take().raft_now.items() for item in items]


@pytest.mark.parametrize(("receiver", "may_create", "is_absent"), [(4, True, False), (5, True, True), (5, False, False)])
def test_only_a_replica_that_the_node_cannot_have_had_is_reported_absent(node, receiver, may_create, is_absent):
    node.held.save(build_record(replica=0, highest=4))
    node.lost_logs.may_create.return_value = may_create

    node.lifecycle.on_stray("n2", RaftItem(1, 2, receiver, VOTE))

    assert take_sent(node) == [("n2", AbsentItem(1, 5))] * is_absent


@pytest.mark.parametrize(("leads", "withholds"), [(False, False), (True, True)])
def test_a_child_opens_with_its_waiting_request_and_campaigns_on_the_leader_of_its_parent(node, leads, withholds):
    node.held.save(build_record())
    node.held.opening[1] = child = Spy(shard=WHOLE, term=4, leads=leads)
    node.recovery.withholds_vote.return_value = withholds
    for message in (VOTE, Spy(__class__=AppendEntriesReply)):
        node.lifecycle.on_stray("n2", RaftItem(1, 2, 1, message))
    assert (take_sent(node), node.lifecycle.busy) == ([], True)

    node.lifecycle.tick(0)

    replica = node.replicas[1]
    assert replica.receive.mock_calls == [call(2, "n2", VOTE)] * (not withholds)
    assert (bool(node.schedule.ready), node.lifecycle.busy) == (not withholds, False)
    assert [type(each.args[0]) for each in replica.handle.mock_calls] == [Campaign] * leads
    assert node.replica_changed.call_count == 1 + leads
    node.liveness.floor_term.assert_called_once_with(1, 4)
    node.routing.apply_split.assert_called_once_with(child.split, WHOLE.end, WHOLE.configured, WHOLE.replicas)


@pytest.mark.parametrize(
    ("leader", "has_quorum", "sender", "invites"),
    [(1, True, "n3", True), (1, False, "n3", False), (1, True, "n2", False), (2, True, "n3", False), (None, False, "n3", True)],
)
def test_a_follower_or_a_leader_without_a_quorum_invites_nobody(node, leader, has_quorum, sender, invites):
    replica = node.replicas[1] = build_replica(leads=leader == 1, shard=replace(WHOLE, replicas=(Placement(1, "n1"),)))
    replica.raft.leader, replica.members.node_of = leader, {3: "n3"}.get
    node.lost_logs.has_quorum.return_value = has_quorum

    for shard in (9, 1):
        node.lifecycle.on_absent(sender, AbsentItem(shard, 3), 0)

    assert (take_sent(node), node.lifecycle.absent) == ([("n3", InviteItem(WHOLE, 3, 3))] * invites, {})


@pytest.mark.parametrize("outcome", ["committed", "rolled back", "deposed"])
def test_an_invitation_waits_for_its_configuration_to_be_committed(node, outcome):
    replica, members = build_replica(leads=True), {4: "n4"}
    node.replicas[1], replica.members.node_of = replica, members.get
    node.lifecycle.on_absent("n4", AbsentItem(1, 4), 0)
    assert (take_sent(node), node.lifecycle.absent) == ([], {1: {4: "n4"}})

    if outcome == "rolled back":
        members.clear()
    else:
        replica.raft.committed_configuration, replica.leads = configure(1, 2, 3, 4), outcome == "committed"
    node.lifecycle.invite(replica)

    assert (len(take_sent(node)), node.lifecycle.absent) == (outcome == "committed", {})


@pytest.mark.parametrize("step", ["on_invite", "create"])
@pytest.mark.parametrize("obstacle", ["", "used ID", "reopening", "moving", "erasing", "blank", "split"])
def test_only_a_recovery_creates_a_replica_on_a_blank_node_or_before_its_split(node, step, obstacle):
    node.held.save(build_record(replica=0, highest=4 + (obstacle == "used ID"), term=6, lost=4, why="rot", reported=4))
    node.held.reopening, node.held.erased_at = {1: 0} if obstacle == "reopening" else {}, {1: 7 + (obstacle == "erasing")}
    node.aside.is_moving.return_value, node.held.split_will_create.return_value = obstacle == "moving", obstacle == "split"
    node.lost_logs.may_create.return_value = obstacle != "blank"

    getattr(node.lifecycle, step)(*["n2"] * (step == "on_invite"), InviteItem(WHOLE, 5, 4), 0)

    assert (1 in node.replicas) == (not obstacle or (step == "create" and obstacle in ("blank", "split")))
    assert not node.held.erase.called
    if node.replicas:
        assert node.held.records[1] == build_record(
            replica=5, highest=5, first=configure(), term=6, lost=4, why="rot", reported=4
        )
        assert (node.held.erased_at, node.liveness.floor_term.mock_calls) == ({}, [call(1, 6)])


@pytest.mark.parametrize("lost", [0, 1])
def test_an_empty_lost_replica_is_erased_before_its_successor_is_created(node, lost):
    node.held.save(build_record(replica=0, lost=lost))
    node.held.erase = lambda shard: node.held.erased_at.update({shard: node.outbox.written})

    node.lifecycle.create(InviteItem(WHOLE, 5, 4), 0)

    assert (bool(node.replicas), bool(node.held.erased_at)) == (not lost, lost)


@pytest.mark.parametrize(
    ("is_lost", "term", "retires"), [(True, 4, False), (True, TERMS_SKIPPED, True), (False, TERMS_SKIPPED, False)]
)
def test_a_lost_replica_that_makes_way_is_retired_only_after_a_recovery(node, is_lost, term, retires):
    node.aside.is_moving.return_value = node.lost_logs.has_data.return_value = True
    node.held.save(build_record())
    assert (node.lifecycle.make_way(1, term), node.lifecycle.make_way(9, term)) == (False, False)
    node.held.save(record := build_record(replica=0, lost=1, reserve=not is_lost))
    (node.held.lost if is_lost else node.held.reserves)[1] = record
    node.held.reserved = [] if is_lost else [WHOLE]
    assert node.lifecycle.has_copies

    assert node.lifecycle.make_way(1, term)

    assert node.custody.retire.mock_calls == [call(1, term, RECOVERED)] * retires
    assert node.aside.set_aside.call_args.args[0].term == (term if is_lost else record.term)


@pytest.mark.parametrize(
    ("state", "index", "term", "why"),
    [
        ("", 11, 4, REMOVED),
        ("handover", 11, 4, None),
        ("source", 10, 4, None),
        ("source fenced", 11, TERMS_SKIPPED, RECOVERED),
        ("", 10, TERMS_SKIPPED, None),
        ("recorded", 11, TERMS_SKIPPED, RECOVERED),
    ],
)
def test_a_removal_waits_for_a_handover_and_for_an_unfinished_or_unknown_recovery(node, state, index, term, why):
    node.replicas[1] = build_replica()
    node.custody.retire.side_effect = lambda shard, *_: node.replicas.pop(shard)
    node.held.is_in_handover.return_value, node.recovery.is_source.return_value = state == "handover", "source" in state
    node.barred.update(["n3"] * ("fenced" in state))
    node.metadata.current.recoveries = [Stub(shards=[Stub(shard=1, replica=9)])] * (state == "recorded")

    node.lifecycle.on_removed("n2", RemovedItem(1, 1, index, term, "n2"), 0)

    assert node.custody.retire.mock_calls == ([call(1, term, why)] if why else [])
    assert node.lost_logs.forget_salvage.called == node.routing.hint.called == bool(why)


@pytest.mark.parametrize("leader", ["", "n1"])
def test_an_empty_replica_is_erased_unless_it_knows_that_the_notice_is_wrong(node, leader):
    node.replicas[1], node.held.remove_empty = build_replica(), lambda shard, term: node.replicas.pop(shard)
    with pytest.raises(InvalidRequest):
        node.lifecycle.on_removed("n2", RemovedItem(1, 1, 10, 4, leader), 0)
    node.replicas[1] = build_replica(configure())
    node.replicas[1].stored.newest_entry = 0

    node.lifecycle.on_removed("n2", RemovedItem(1, 1, 10, 4, leader), 0)

    assert (node.replicas, node.custody.retire.called, node.routing.hint.called) == ({}, False, False)


@pytest.mark.parametrize("leads", [False, True])
def test_a_replica_inquires_while_the_map_omits_it_and_a_leader_corrects_an_older_map(node, leads):
    replica = node.replicas[1] = build_replica(leads=leads)

    def publish(first, configured):
        known = replace(WHOLE, replicas=tuple(map(Placement, (first, 5, 6), ("n1", "n2", "n3"))), configured=configured)
        node.routing.map = Stub(other_than=lambda before: [replace(WHOLE, shard=9), known], get={1: known}.get)
        node.lifecycle.map_changed()
        node.lifecycle.inquire({"n2"})
        return take_sent(node), bool(node.schedule.moved)

    assert publish(4, 10) == ([("n2", InquiryItem(1, 1))], False)
    assert publish(1, 9) == ([], leads)
    assert replica.shard is WHOLE
