"""Tests for elections after an interrupted membership change and a permanent failure, when survivors disagree on the voters."""

from __future__ import annotations

from functools import partial
from itertools import product

import pytest

from cluster.ids import LogIndex, ReplicaId, Term
from cluster.raft.messages import HardState
from tests.raft.network import Cluster
from tests.raft.solo import entry
from tests.seeds import thinned

pytestmark = pytest.mark.slow

MEMBERS = (1, 2, 3, 4)
_BEGUN = (Term(1), b"")
_JOINT = (Term(1), entry([2, 3, 4], [1], [1, 2, 3]))
_LEFT = (Term(1), entry([2, 3, 4], [1]))
_OTHER = (Term(2), b"")
LOGS = ([_BEGUN], [_BEGUN, _JOINT], [_BEGUN, _JOINT, _LEFT], [_BEGUN, _OTHER])
"""Voters 1 to 3 and learner 4: as they began; 4 takes the place of 1, by halves and whole; a leader that heard of neither."""


def survivors(dead: int, logs: dict[int, list[tuple[Term, bytes]]]) -> Cluster:
    """A group of which one member is gone, and the others start with these logs."""
    cluster = Cluster(3, learners=1, seed=dead)
    for replica in MEMBERS:
        cluster.crash(replica)
    for replica, log in logs.items():
        disk = cluster.node(replica).disk
        configured = tuple([LogIndex(place) for place, (_, payload) in enumerate(log, 1) if payload])
        disk.visible.entries = list(log)
        disk.visible.hard_state = HardState(Term(2), ReplicaId(0), configured)
        disk.durable = disk.visible.copy()
        cluster.restart(replica)
    return cluster


def takes(cluster: Cluster, write: bytes) -> bool:
    """Whether somebody leads who has taken `write`."""
    return cluster.leader is not None and cluster.propose(write).ticket is not None


@pytest.mark.parametrize("dead", thinned(MEMBERS, 2))
def test_survivors_elect_a_leader_whichever_voters_their_logs_list(dead: int) -> None:
    """Two of three voters are left, before the change and after it. Whose log is the longest may know of no vote of its own,
    while another's counts on that vote (thesis 4.2.2)."""
    left = [replica for replica in MEMBERS if replica != dead]
    for logs in product(LOGS, repeat=len(left)):
        cluster = survivors(dead, dict(zip(left, logs, strict=True)))
        cluster.run_until(partial(takes, cluster, b"written by survivors"))
        cluster.settle()
        assert cluster.leader is not None
        assert b"written by survivors" in [payload for _, payload in cluster.leader.machine]
