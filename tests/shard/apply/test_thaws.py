"""Tests that commands that follow a thaw in the same entry are validated against the adopted checkpoint."""

from __future__ import annotations

import msgspec

from cluster.foundation.session.identity import new_identity
from cluster.shard.apply.thaws import ThawOrder
from cluster.shard.model.entries import CommandKind
from tests.shard.parts import Parts

SESSION = new_identity(1_000, b"0123456789")


def test_a_message_after_a_thaw_is_a_gap_if_the_checkpoint_lacks_its_predecessors() -> None:
    """The session had sent two messages, and the record that is taken over knows of one. So the third must not run, and the
    client sends from the second on again.
    """
    parts = Parts()
    parts.apply(parts.create("a"), parts.add("a", 1, session=SESSION, sequence=1))
    record = parts.live("a").record()
    parts.apply(parts.add("a", 2, session=SESSION, sequence=2))
    order = msgspec.json.encode(ThawOrder("n1", "n1 is right", 2, record))
    thaw = parts.command(CommandKind.THAW, "a", payload=order, principal="root@acme")
    thawed, third = parts.apply(thaw, parts.add("a", 3, session=SESSION, sequence=3))
    assert thawed.failure is None
    assert third.failure is not None
    assert (third.failure.reason, third.failure.details["expected"]) == ("SEQUENCE_GAP", "2")
    (second,) = parts.apply(parts.add("a", 2, session=SESSION, sequence=2))
    assert (second.failure, second.epoch) == (None, 2)
