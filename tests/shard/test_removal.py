"""Tests for the proofs that a replica was removed from its shard or has lost its log."""

from types import SimpleNamespace

import pytest

from cluster.raft.messages import AppendEntriesReply, Configuration
from cluster.shard.messages.ready import LogShortItem, ReadyBuilder, RemovedItem
from cluster.shard.removal import short_log_of, tell_removed, why_log_is_lost

TERMS = {4: 1, 5: 2, 6: 3}
"""The terms of the entries that the log retains."""


def make_replica(leads=True, serves=True, configured=6):
    """Return replica 1 on n1, which is in term 3. The replicas 3 and 4 have been removed."""
    committed = Configuration((1, 2), highest=4, places=((1, "n1"), (2, "n2")))
    raft = SimpleNamespace(replica=1, term=3, last_index=6, term_of=TERMS.__getitem__, progress={2: 5, 3: 2})
    raft.committed_configuration, raft.committed_configured_index, raft.configured_index = committed, 6, configured
    return SimpleNamespace(
        id=7, replica=1, node="n1", leader_node="n1" if leads else "n2", leads=leads, serves=serves, raft=raft
    )


@pytest.mark.parametrize(
    ("term", "acknowledged", "entry_term", "is_lost"),
    [(3, 7, 3, True), (2, 7, 2, False), (3, 6, 3, False), (3, 5, 3, True), (3, 4, 2, True), (3, 5, 1, False), (3, 2, 3, False)],
)
def test_a_log_is_lost_only_if_it_confirms_the_current_leaders_claim(term, acknowledged, entry_term, is_lost):
    assert bool(why_log_is_lost(make_replica().raft, LogShortItem(7, 2, 1, term, acknowledged, entry_term))) == is_lost


@pytest.mark.parametrize(
    ("follower", "term", "hint", "claim"),
    [
        (2, 3, (4, 2), (5, 2)),
        (2, 3, (5, 1), (5, 2)),
        (3, 3, (1, 1), (2, 0)),
        (2, 3, (5, 2), None),
        (2, 3, (6, 1), None),
        (2, 2, (4, 1), None),
        (3, 3, (2, 1), None),
        (9, 3, (0, 0), None),
    ],
)
def test_only_the_leader_reports_a_rejection_that_contradicts_an_acknowledgment(follower, term, hint, claim):
    reply = AppendEntriesReply(term, 6, True, *hint)
    assert short_log_of(make_replica(), follower, reply) == (claim and LogShortItem(7, 1, follower, 3, *claim))
    assert short_log_of(make_replica(leads=False), follower, reply) is None


@pytest.mark.parametrize(
    ("state", "leader"), [({}, "n1"), ({"serves": False}, ""), ({"leads": False}, None), ({"configured": 7}, None)]
)
def test_the_leader_notifies_removed_replicas_on_other_nodes_after_the_commit(state, leader):
    removed, turn = {3: "n3", 4: "n1", 5: "n5"}, ReadyBuilder()
    tell_removed(make_replica(**state), removed, turn)
    assert turn.raft_now == ({} if leader is None else {"n3": [RemovedItem(7, 3, 6, 3, leader)]})
    assert bool(removed) == ("configured" in state)
