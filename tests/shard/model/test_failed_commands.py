"""Tests for the record of a document's failed commands, and for the commands that replace or remove it."""

import msgspec
import pytest

from cluster.documents.runtime import DELETE_CHANNEL, Call
from cluster.errors import DocumentFrozen, UnknownFailure
from cluster.foundation.session.operations import Kind
from cluster.shard.apply.thaws import ThawOrder
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model import failed_commands
from cluster.shard.model.document import FREEZE_AFTER_POISON
from cluster.shard.model.entries import CommandKind
from cluster.shard.model.failed_commands import NO_FAILURES, Dropped, FailedCommand, FailedCommands
from tests.shard.apply.operations import erase
from tests.shard.parts import with_tally

FIRST, SECOND, THIRD = (FailedCommand((1, at), at, "1f", Call("alarm", "ring", "ann@acme", "")) for at in (1, 2, 3))
RECORD = FailedCommands((FIRST, SECOND), Dropped((1, 3), 3, 1))


def with_failures():
    parts = with_tally()
    parts.live("a").failed = RECORD
    return parts


@pytest.mark.parametrize(
    ("limit", "value"),
    [("KEPT_BYTES_MAX", RECORD.size_bytes), ("KEPT_MAX_BEFORE_9", 2), ("KEPT_BYTES_MAX_BEFORE_9", RECORD.size_bytes)],
)
def test_failures_are_kept_up_to_each_limit_and_then_counted(limit, value, monkeypatch):
    monkeypatch.setattr(failed_commands, limit, value)
    record = NO_FAILURES
    for each in (FIRST, SECOND, THIRD):
        record = record.add(each, before_9=limit.endswith("BEFORE_9"))
    assert record == RECORD


def test_removing_a_position_keeps_the_other_entries():
    assert RECORD.without((1, 1)) == FailedCommands((SECOND,), RECORD.dropped)
    assert RECORD.without((1, 3)) == FailedCommands(RECORD.kept)


def test_the_record_counts_toward_the_memory_of_its_document():
    assert with_failures().live("a").size_bytes() == with_tally().live("a").size_bytes() + RECORD.size_bytes


def delete(parts):
    return parts.command(CommandKind.DELETE, "a", DELETE_CHANNEL)


@pytest.mark.parametrize(
    ("end", "version", "left"), [(erase, 9, NO_FAILURES), (delete, 8, NO_FAILURES), (delete, 9, RECORD.without_calls())]
)
def test_only_an_erasure_ends_a_document_without_a_count_of_its_failures(end, version, left):
    parts = with_failures()
    parts.commit([end(parts)], ReadyBuilder(), semantics=version)
    assert (parts.live("a").failed, parts.live("a").program) == (left, None)


def test_a_thaw_adopts_the_record_of_its_checkpoint():
    parts = with_tally()
    order = msgspec.json.encode(ThawOrder("n1", "n1 is right", 2, with_failures().live("a").record()))
    parts.apply(parts.command(CommandKind.THAW, "a", payload=order))
    assert parts.live("a").failed == RECORD


@pytest.mark.parametrize(("index", "frozen", "error"), [(9, "", UnknownFailure), (1, FREEZE_AFTER_POISON, DocumentFrozen)])
def test_both_the_leader_and_apply_reject_a_dismissal_of_an_unknown_failure_or_in_a_frozen_document(index, frozen, error):
    parts = with_failures()
    parts.live("a").frozen = frozen
    order = msgspec.json.encode({"position": [1, index]})
    refusals, entries = parts.make_entries(parts.operation(Kind.DISMISS, "a", payload=order))
    replies = refusals + parts.apply(parts.command(CommandKind.DISMISS, "a", payload=order))
    assert ([reply.failure.reason for reply in replies], entries, parts.live("a").failed) == ([error.reason] * 2, [], RECORD)
