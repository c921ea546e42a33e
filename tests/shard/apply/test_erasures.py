"""Tests that a replica stores nothing of an erased document's contents."""

from __future__ import annotations

import msgspec
import pytest

from cluster.documents.runtime import LOST
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.shard.apply.erasures import EraseOrder
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.deduplication import DedupEntry, DedupTable
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, FREEZE_AFTER_POISON, decode_record
from cluster.shard.model.entries import CommandKind, principal_of
from cluster.shard.model.outbox_queries import HEARD_CHANNEL, decode_memory
from cluster.shard.proposals.delivery import DeliveryAction, DeliveryStateMachine
from cluster.shard.reads import items
from tests.shard.apply.operations import SECRET, SESSION, A, erase, holds_secret, kept, stored, with_forgotten_secret
from tests.shard.parts import Parts


def reason(reply: Reply) -> str:
    return reply.failure.reason if reply.failure is not None else ""


@pytest.mark.parametrize("history", [False, True])
def test_nothing_of_an_erased_history_is_stored(history: bool) -> None:
    parts = with_forgotten_secret()
    assert holds_secret(parts)
    (reply,) = parts.apply(erase(parts, history=history))
    assert (reply.failure, reply.epoch, reply.index) == (None, 1, 4)
    assert not holds_secret(parts)
    assert kept(parts) == [CommandKind.ERASE]
    assert parts.live("a").alive is history


def test_an_erased_document_can_be_created_again() -> None:
    parts = with_forgotten_secret()
    parts.apply(erase(parts))
    assert reason(parts.apply(parts.add("a", 1))[0]) == "DOCUMENT_DELETED"
    (created,) = parts.apply(parts.create("a"))
    assert (created.failure, created.epoch, created.index) == (None, 2, 1)


def test_clients_continue_and_nothing_runs_again() -> None:
    parts = with_forgotten_secret()
    parts.apply(parts.add("a", 5, session=b"a key of 16 byte", sequence=0))
    parts.apply(erase(parts, history=True))
    again = parts.apply(parts.add("a", 5, session=b"a key of 16 byte", sequence=0))
    again += parts.apply(parts.add("a", 0, session=SESSION, sequence=3))
    assert [reason(reply) for reply in again] == ["OUTCOME_UNKNOWN", "OUTCOME_UNKNOWN"]
    (fourth,) = parts.apply(parts.add("a", 2, session=SESSION, sequence=4))
    assert (fourth.failure, fourth.payload) == (None, b"7")


@pytest.mark.parametrize("then", ["nothing", "reuse"])
def test_a_sender_that_missed_its_response_neither_sends_again_nor_learns_that_nothing_ran(then: str) -> None:
    parts = Parts()
    item = (1, 2, 1)
    parts.apply(parts.create("a"))
    parts.live("a").heard = DedupTable([DedupEntry("tally/b", item, 0, b"%d" % SECRET)])
    parts.apply(erase(parts))
    assert not holds_secret(parts)
    if then == "reuse":
        parts.apply(parts.create("a"))

    machine = DeliveryStateMachine()
    machine.begin(item, cut=False, creates=True)
    reply = items.answer(parts.cache.find(*A), Operation(1, Kind.READ.value, *A, principal_of("tally/b"), HEARD_CHANNEL))
    assert (machine.on_dedup_state(decode_memory(reply.payload)), machine.ending.code) == (DeliveryAction.CONCLUDE, LOST)


def test_what_came_before_in_the_same_entry_is_erased_too() -> None:
    parts = Parts()
    parts.apply(parts.create("a"), parts.add("a", SECRET), parts.add("a", -SECRET), erase(parts), parts.create("a"))
    assert not holds_secret(parts)
    assert kept(parts) == [CommandKind.ERASE, CommandKind.CREATE]
    restarted = Parts(parts.engine)
    assert restarted.live("a").record() == parts.live("a").record()


def test_a_deleted_document_still_has_a_history_to_erase() -> None:
    parts = with_forgotten_secret()
    parts.apply(parts.command(CommandKind.DELETE, "a"))
    assert holds_secret(parts)
    assert parts.apply(erase(parts))[0].failure is None
    assert not holds_secret(parts)


def test_a_repeated_order_erases_once() -> None:
    parts = with_forgotten_secret()
    order = erase(parts, session=b"a key of 16 byte")
    first, second = parts.apply(order), parts.apply(order)
    assert first == second
    assert msgspec.json.decode(first[0].payload) == {"shard": 1, "entry": 4}


def test_replicas_that_differed_before_still_differ() -> None:
    """Else a wrong state would never be found: the old chain is gone."""
    one, other = with_forgotten_secret(), with_forgotten_secret()
    one.live("a").instance.numbers.append(1)  # type: ignore[union-attr]
    for parts in (one, other):
        parts.apply(erase(parts, history=True))
    assert one.live("a").chain != other.live("a").chain
    for parts in (one, other):
        parts.apply(erase(parts))
    assert one.live("a").chain == other.live("a").chain


def test_the_chain_reveals_nothing_about_erased_history() -> None:
    """The seeds of old commands are in other histories, so a chain that was made from them could be guessed."""
    one, other = with_forgotten_secret(), Parts()
    other.apply(other.create("a", session=SESSION, sequence=1), other.add("a", 0, session=SESSION, sequence=2))
    other.apply(other.add("a", 0, session=SESSION, sequence=3))
    other.apply()
    for parts in (one, other):
        parts.apply(erase(parts))
    assert one.live("a").chain == other.live("a").chain


@pytest.mark.parametrize("semantics", [2, 3])
def test_the_chain_reveals_nothing_about_an_epoch_that_ended_in_the_same_entry(semantics: int) -> None:
    """In logs of version 2, that epoch's last commands are added to the new chain, as on the nodes that wrote those logs."""
    chains = set()
    for secret in (SECRET, SECRET + 1):
        parts = with_forgotten_secret()
        commands = [parts.add("a", secret), parts.command(CommandKind.DELETE, "a"), parts.create("a"), erase(parts)]
        parts.commit(commands, ReadyBuilder(), semantics=semantics)
        chains.add(parts.live("a").chain)
    assert len(chains) == (2 if semantics == 2 else 1)


@pytest.mark.parametrize("semantics", [2, 3])
@pytest.mark.parametrize("frozen", [FREEZE_AFTER_DIVERGENCE, FREEZE_AFTER_POISON])
def test_an_erasure_in_the_log_runs_on_a_frozen_document(frozen: str, semantics: int) -> None:
    """But leaders of release 0.2 log erasures that they refuse themselves."""
    parts = with_forgotten_secret()
    parts.live("a").frozen = frozen
    parts.commit([erase(parts)], ReadyBuilder(), semantics=semantics)
    assert decode_record(parts.live("a").record()).alive is (frozen == FREEZE_AFTER_DIVERGENCE and semantics == 2)


@pytest.mark.parametrize(("frozen", "refusals"), [(FREEZE_AFTER_DIVERGENCE, ["DOCUMENT_FROZEN"]), (FREEZE_AFTER_POISON, [])])
def test_a_leader_logs_no_erasure_while_replicas_differ(
    frozen: str, refusals: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    parts = with_forgotten_secret()
    parts.live("a").frozen = frozen
    replies, entries = parts.make_entries(parts.operation(Kind.ERASE, "a", "", msgspec.json.encode(EraseOrder("she asked"))))
    assert (list(map(reason, replies)), bool(entries)) == (refusals, not refusals)


def test_an_erasure_that_ran_before_the_freeze_gets_its_first_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    parts = with_forgotten_secret()
    command = erase(parts, history=True, session=SESSION, sequence=4)
    (first,) = parts.apply(command)
    parts.live("a").frozen = FREEZE_AFTER_DIVERGENCE
    (again,), _ = parts.make_entries(parts.operation(Kind.ERASE, "a", "", command.payload, session=SESSION, sequence=4))
    assert (again.failure, again.payload) == (None, first.payload)


def test_a_document_that_never_existed_cannot_be_erased() -> None:
    parts = Parts()
    assert reason(parts.apply(erase(parts))[0]) == "UNKNOWN_DOCUMENT"
    assert stored(parts) == b""


@pytest.mark.parametrize("semantics", [8, 9])
def test_refused_creations_are_erased_from_log_version_9_on(semantics: int) -> None:
    parts = Parts()
    live = parts.cache.get("tally", "a")
    live.index = 1  # as a refused creation leaves it
    parts.commit([erase(parts)], ReadyBuilder(), semantics=semantics)
    assert bool(live.erased_ms) == (semantics == 9)
