"""Tests that a heal raises the epoch of replicas that have the majority's hash chain, and changes nothing else."""

from __future__ import annotations

from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, decode_record
from cluster.shard.model.entries import CommandKind
from tests.shard.apply.operations import heal_of
from tests.shard.parts import Parts, with_tally


def test_a_heal_that_is_proposed_twice_runs_once() -> None:
    parts = with_tally()
    before = decode_record(parts.live("a").record())
    heal = heal_of(parts.live("a"), 2)
    first, second = parts.apply(heal, heal)
    (third,) = parts.apply(heal)
    assert [reply.failure is None for reply in (first, second, third)] == [True, False, False]
    after = decode_record(parts.live("a").record())
    assert (after.epoch, after.index, after.state) == (2, before.index + 1, before.state)


def test_a_replica_with_another_chain_refuses_the_heal() -> None:
    majority, outvoted = with_tally(), with_tally()
    majority.apply(majority.add("a", 1))
    outvoted.apply(outvoted.add("a", 2))
    before = outvoted.live("a").record()
    assert outvoted.apply(heal_of(majority.live("a"), 2))[0].failure is not None
    assert outvoted.live("a").record() == before


def test_a_frozen_document_is_healed_and_stays_frozen() -> None:
    """Replicas do not freeze at the same entry, so a refusal would make them differ."""
    parts = with_tally()
    parts.live("a").frozen = FREEZE_AFTER_DIVERGENCE
    parts.apply(heal_of(parts.live("a"), 2))
    assert (parts.live("a").epoch, parts.live("a").frozen) == (2, FREEZE_AFTER_DIVERGENCE)


def test_a_document_that_only_an_outvoted_replica_had_is_created_in_a_later_epoch() -> None:
    parts = Parts()
    parts.apply(heal_of(parts.live("a"), 2))
    (created,) = parts.apply(parts.command(CommandKind.CREATE, "a"))
    assert (created.failure, created.epoch, created.index) == (None, 3, 1)
