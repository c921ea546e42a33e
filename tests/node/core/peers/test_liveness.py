"""Tests for how and when Raft groups may rely on node-level heartbeats."""

from __future__ import annotations

import pytest

from cluster.ids import NodeId, ReplicaId, ShardId, Term
from cluster.node.core.peers.liveness import NEVER, GroupLiveness, Heartbeat, HeartbeatReply, NodeLiveness
from cluster.raft.messages import Configuration
from cluster.shard.members import Members

A, B = NodeId("a"), NodeId("b")
SHARD, TERM = ShardId(7), Term(3)


class Pair:
    """Two nodes and the connection between them."""

    def __init__(self, promise_ms: int = 0) -> None:
        self.a = NodeLiveness(A, 1, b"store a", promise_ms)
        self.b = NodeLiveness(B, 1, b"store b", promise_ms)

    def beat(self, now_ms: float) -> Heartbeat:
        return self.a.begin_round([B], now_ms)[0][1]

    def round(self, sent_ms: float, terms: dict[ShardId, Term], arrives_ms: float = 0.0) -> HeartbeatReply:
        """One round from a to b and back."""
        for shard, term in terms.items():
            self.b.note_term(shard, term)
        reply, _ = self.b.on_heartbeat(A, self.beat(sent_ms), arrives_ms or sent_ms + 1)
        assert reply is not None
        self.a.on_reply(B, reply, (arrives_ms or sent_ms + 1) + 1)
        return reply


def leading(promise_ms: int = 0) -> Pair:
    """A pair in which a leads the shard, and has not said so yet."""
    pair = Pair(promise_ms)
    pair.a.lead(SHARD, TERM)
    return pair


def test_a_follower_trusts_only_groups_that_the_leaders_node_lists_at_its_term() -> None:
    """Trap 53: a node can be alive without leading this group."""
    pair = Pair()
    pair.round(10, {})
    assert pair.b.leader_heard_ms(A, SHARD, TERM) == NEVER
    pair.a.lead(SHARD, TERM)
    pair.round(20, {})
    assert pair.b.leader_heard_ms(A, SHARD, TERM) == 21
    assert pair.b.leader_heard_ms(A, SHARD, Term(4)) == NEVER


def test_a_node_without_a_replica_learns_the_leader_from_the_highest_term_claim() -> None:
    """In a large cluster most nodes have no replica of a shard, so no Raft group tells them the leader."""
    pair, other = Pair(), NodeLiveness(NodeId("c"), 1, b"store c")
    pair.a.lead(SHARD, TERM)
    pair.round(10, {})
    other.lead(SHARD, Term(4))
    assert pair.b.leader_of(SHARD, {A, NodeId("c")}) == A
    pair.b.on_heartbeat(NodeId("c"), other.begin_round([B], 20)[0][1], 21)
    assert pair.b.leader_of(SHARD, {A, NodeId("c")}) == NodeId("c")
    assert pair.b.leader_of(SHARD, {A}) == A, "only of nodes that can be asked"
    assert pair.b.leader_of(ShardId(8), {A}) is None
    pair.b.on_exit(A)
    assert pair.b.leader_of(SHARD, {A}) is None


def test_a_delisted_group_gets_no_liveness_from_heartbeats() -> None:
    """Traps 20 and 21: a leader without a quorum, or with a hanging disk, stops listing its groups."""
    pair = leading()
    pair.round(10, {})
    pair.a.delist(SHARD)
    pair.round(20, {})
    assert pair.b.leader_heard_ms(A, SHARD, TERM) == NEVER


def test_an_acknowledged_round_counts_from_its_send_time() -> None:
    """Trap 37."""
    pair = leading()
    pair.round(10, {}, arrives_ms=500)
    assert pair.a.acked_sent_ms(B, SHARD, TERM) == 10


def test_a_reply_counts_however_many_rounds_were_sent_since() -> None:
    """Reads begin a round in every turn. A peer that is further away than the others must not seem to answer none."""
    pair = leading()
    reply, _ = pair.b.on_heartbeat(A, pair.beat(10), 60)
    assert reply is not None
    for number in range(500):
        pair.beat(10 + number / 5)
    pair.a.on_reply(B, reply, 110)
    assert pair.a.acked_sent_ms(B, SHARD, TERM) == 10


def test_a_round_sent_before_the_group_was_led_does_not_count_for_it() -> None:
    """Trap 35: a late acknowledgement must not confirm a later leadership."""
    pair = Pair()
    beat = pair.beat(10)
    pair.a.lead(SHARD, TERM)
    reply, _ = pair.b.on_heartbeat(A, beat, 11)
    assert reply is not None
    pair.a.on_reply(B, reply, 12)
    assert pair.a.acked_sent_ms(B, SHARD, TERM) == NEVER


def test_a_node_with_a_higher_durable_term_replies_with_an_exception() -> None:
    """Trap 53: its heartbeats show that the node is alive, but not that it accepts this leader."""
    pair = leading()
    reply = pair.round(10, {SHARD: Term(4)})
    assert reply.exceptions == (SHARD,)
    assert pair.a.acked_sent_ms(B, SHARD, TERM) == NEVER


def test_a_node_whose_replica_was_removed_acknowledges_no_earlier_leader() -> None:
    """Trap 53: the node has no replica any more, but its replica had voted for the leader that removed it. An older leader that
    has not heard of this must not count the node for a read.
    """
    pair = leading()
    pair.b.floor_term(SHARD, Term(4))
    assert pair.round(10, {}).exceptions == (SHARD,)
    assert pair.a.acked_sent_ms(B, SHARD, TERM) == NEVER
    pair.a.lead(SHARD, Term(4))
    assert pair.round(20, {}).exceptions == ()


def test_the_list_is_sent_once_and_again_if_it_was_lost() -> None:
    pair = leading()
    assert pair.beat(10).led is not None, "this one is lost"
    second = pair.beat(20)
    assert second.led is None
    reply, _ = pair.b.on_heartbeat(A, second, 21)
    assert reply is not None
    assert reply.list_needed
    assert pair.b.leader_heard_ms(A, SHARD, TERM) == NEVER
    pair.a.on_reply(B, reply, 22)
    assert pair.a.acked_sent_ms(B, SHARD, TERM) == NEVER, "who lacks the list vouches for nothing"
    pair.round(30, {})
    assert pair.b.leader_heard_ms(A, SHARD, TERM) == 31


def test_a_list_that_a_late_heartbeat_made_invalid_is_requested_until_it_comes() -> None:
    """The first request is lost."""
    pair = Pair()
    pair.round(10, {})
    late = pair.beat(20)
    pair.a.lead(SHARD, TERM)
    pair.round(30, {})
    reply, _ = pair.b.on_heartbeat(A, late, 35)
    assert reply is not None
    assert reply.list_needed
    assert pair.round(40, {}).list_needed
    pair.round(50, {})
    assert pair.b.leader_of(SHARD, {A}) == A


def test_a_newer_boot_generation_invalidates_the_older_ones_claims() -> None:
    pair = leading()
    pair.round(10, {})
    reborn = NodeLiveness(A, 2, b"store a")
    _, restarted = pair.b.on_heartbeat(A, reborn.begin_round([B], 20)[0][1], 21)
    assert restarted
    assert pair.b.leader_heard_ms(A, SHARD, TERM) == NEVER
    late, _ = pair.b.on_heartbeat(A, pair.beat(30), 31)
    assert late is None, "the old process speaks no more"


def test_an_old_reply_never_overrides_a_newer_one() -> None:
    pair = leading()
    first = pair.round(10, {})
    pair.round(20, {})
    assert pair.a.on_reply(B, first, 30) is None
    assert pair.a.acked_sent_ms(B, SHARD, TERM) == 20


def test_a_term_that_rose_since_the_last_round_is_an_exception_of_the_next() -> None:
    """The exceptions of the last round are reused only while neither the list nor any term has changed."""
    pair = leading()
    assert pair.round(10, {SHARD: TERM}).exceptions == ()
    assert pair.round(20, {}).exceptions == ()
    assert pair.round(30, {SHARD: Term(4)}).exceptions == (SHARD,)
    pair.a.lead(SHARD, Term(4))
    assert pair.round(40, {}).exceptions == ()


def test_a_reply_to_the_previous_process_never_counts_for_the_current_one() -> None:
    """Trap 35, over a restart: two processes of one node never use the same number for a round."""
    pair = leading()
    late = pair.round(10, {})
    reborn = NodeLiveness(A, 2, b"store a")
    reborn.lead(SHARD, TERM)
    reborn.begin_round([B], 20)
    assert reborn.on_reply(B, late, 21) is None
    assert reborn.acked_sent_ms(B, SHARD, TERM) == NEVER


def test_an_acknowledgement_grants_a_lease_from_the_send_time_of_its_round() -> None:
    """Trap 37."""
    pair = leading(promise_ms=1_000)
    assert pair.a.promised_until_ms(B, SHARD, TERM) == NEVER
    pair.round(10, {}, arrives_ms=500)
    assert pair.a.promised_until_ms(B, SHARD, TERM) == 1_010
    assert pair.a.promised_until_ms(B, SHARD, Term(4)) == NEVER


@pytest.mark.parametrize(("asked_ms", "given_ms"), [(0, 1_000), (1_000, 0)])
def test_no_lease_is_granted_when_leases_are_off(asked_ms: int, given_ms: int) -> None:
    """If nodes have different settings, reads use rounds. No lease relies on a promise that was not given."""
    pair = Pair(asked_ms)
    pair.b.promise_ms = given_ms
    pair.a.lead(SHARD, TERM)
    pair.round(10, {})
    assert pair.a.acked_sent_ms(B, SHARD, TERM) == 10
    assert pair.a.promised_until_ms(B, SHARD, TERM) == NEVER


def test_a_leader_relies_on_no_lease_longer_than_its_own_setting() -> None:
    pair = Pair(promise_ms=1_000)
    pair.b.promise_ms = 5_000
    pair.a.lead(SHARD, TERM)
    pair.round(10, {})
    assert pair.a.promised_until_ms(B, SHARD, TERM) == 1_010


def test_a_lease_promise_outlives_an_invalidated_group_list() -> None:
    """Trap 39: a changed or lost list and a refused connection make the list invalid, but do not end the promise."""
    for end in ("delist", "lose", "refuse"):
        pair = leading(promise_ms=1_000)
        pair.round(10, {})
        if end == "delist":
            pair.a.delist(SHARD)
            pair.round(20, {})
        elif end == "lose":
            pair.a.lead(ShardId(8), TERM)
            assert pair.beat(15).led is not None, "this one is lost"
            assert pair.round(20, {}).list_needed
        else:
            pair.b.on_exit(A)
        assert pair.b.leader_heard_ms(A, SHARD, TERM) == NEVER
        assert pair.b.promised_at_ms(A, SHARD, TERM) == 11
        assert pair.b.promised_at_ms(A, SHARD, Term(4)) == NEVER


def test_a_lease_promise_ends_with_the_process_that_received_it() -> None:
    """A newer boot generation proves that the earlier process cannot answer any more."""
    pair = leading(promise_ms=1_000)
    pair.round(10, {})
    reborn = NodeLiveness(A, 2, b"store a", 1_000)
    pair.b.on_heartbeat(A, reborn.begin_round([B], 20)[0][1], 21)
    assert pair.b.promised_at_ms(A, SHARD, TERM) == NEVER


def test_a_local_stall_does_not_count_as_peer_silence() -> None:
    """It read nothing meanwhile, so their answers may be waiting for it."""
    pair = leading()
    pair.round(100, {})
    pair.a.stood_still(200, 3_200)
    assert pair.a.acked_from_ms(B, SHARD, TERM) == 3_100
    assert pair.a.find_silent(3_300, 1_000) == []
    assert pair.a.acknowledges(B)
    pair.a.find_silent(4_100, 1_000)
    assert not pair.a.acknowledges(B), "it was silent for a second in which this node listened"


@pytest.mark.parametrize("restarted", [False, True])
def test_a_connected_peer_that_sends_nothing_is_deemed_silent(restarted: bool) -> None:
    pair = Pair()
    if restarted:
        pair.round(10, {})
        pair.b.on_exit(A)
    assert pair.b.find_silent(5_000, 1_000) == [], "nothing is expected without a connection"
    pair.b.on_connect(A, 5_000)
    pair.b.on_connect(A, 5_600)
    assert pair.b.find_silent(5_999, 1_000) == []
    assert pair.b.silence_due_ms == 6_000
    assert pair.b.find_silent(6_000, 1_000) == [A]
    pair.b.on_connect(A, 6_100)
    assert pair.b.find_silent(9_000, 1_000) == [], "it is reported once"
    assert pair.b.silent == {A}
    pair.round(9_000, {})
    assert not pair.b.silent


def test_no_group_deems_a_peer_silent_before_its_node_does() -> None:
    """Otherwise the group would quiesce without a leader, and the peer's next heartbeat would not wake it."""
    pair = Pair()
    pair.round(100, {}, arrives_ms=101)
    group = GroupLiveness(pair.b, SHARD, Members(Configuration((ReplicaId(1),), places=((ReplicaId(1), A),))))
    pair.b.stood_still(200, 3_200)
    for now_ms in (3_300, 4_100, 4_101):
        assert (now_ms - group.heard_ms(ReplicaId(1)) >= 1_000) == bool(pair.b.find_silent(now_ms, 1_000))
    assert pair.b.silent == {A}


def test_a_stall_is_discounted_only_for_a_limited_time() -> None:
    """A node that does little but long steps must notice some time that its quorum is gone."""
    pair = leading()
    pair.round(100, {})
    for began_ms in range(1_000, 100_000, 1_000):
        pair.a.stood_still(began_ms, began_ms + 999)
    assert pair.a.acked_from_ms(B, SHARD, TERM) == 100 + pair.a.standstill_ms_max


def test_a_stall_extends_no_lease_and_confirms_no_read() -> None:
    pair = leading(promise_ms=1_000)
    pair.round(100, {})
    pair.a.stood_still(200, 3_200)
    assert pair.a.promised_until_ms(B, SHARD, TERM) == 1_100
    assert pair.a.acked_sent_ms(B, SHARD, TERM) == 100


def test_a_resent_round_keeps_the_leader_live_and_its_reply_counts_from_the_first_send() -> None:
    pair = leading(promise_ms=1_000)
    pair.round(100, {})
    assert pair.a.repeatable is not None
    assert pair.a.repeatable.peers == (B,)
    reply, _ = pair.b.on_heartbeat(A, pair.a.repeatable.beat, 2_000)
    assert reply is not None
    assert not reply.list_needed
    assert pair.b.leader_heard_ms(A, SHARD, TERM) == pair.b.promised_at_ms(A, SHARD, TERM) == 2_000
    pair.a.on_reply(B, reply, 2_001)
    assert pair.a.promised_until_ms(B, SHARD, TERM) == 1_100


def test_no_round_is_resent_to_a_forgotten_router() -> None:
    pair = leading()
    pair.round(100, {})
    pair.a.forget(B)
    assert pair.a.repeatable.peers == ()


def test_no_round_is_resent_while_a_peer_may_lack_the_list() -> None:
    """Its answer would be that it needs the list, and it would believe in no leader until that comes."""
    pair = leading()
    pair.round(100, {})
    pair.a.on_disconnect(B)
    assert pair.a.repeatable is None
