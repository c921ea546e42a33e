"""A leader with a compacted log, and its snapshot offers."""

from __future__ import annotations

from cluster.ids import LogIndex
from cluster.raft.effects import Effects
from cluster.raft.events import Compact
from tests.raft.solo import Solo, accept, leading, reject


def compacted_leader() -> Solo:
    """A leader of term 1 with entries 1 to 11, compacted to 6; follower 3 has only entry 1."""
    solo = leading()
    solo.propose(*[b"x"] * 10)
    solo.persist()
    solo.receive(2, accept(1, 11))
    solo.core.applied_to(LogIndex(11))
    solo.step(Compact(LogIndex(6)))
    solo.persist()
    return solo


def offered(solo: Solo) -> Effects:
    """The step in which the leader finds that follower 3 needs a snapshot."""
    solo.acked = {(3, 1): solo.core.deadline_ms}
    solo.at_deadline()
    effects = solo.receive(3, reject(1, 11, (1, 1)))
    assert effects.snapshot_to == [3]
    return effects
