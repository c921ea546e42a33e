"""Tests for a document's checkpoint and hash chain: equal histories give equal bytes, and any past difference is visible."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.documents.runtime import Code, Outcome
from cluster.errors import StorageDamaged
from cluster.foundation.session import table
from cluster.foundation.session.table import Answer
from cluster.ids import DocumentId
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.deduplication import DedupTable
from cluster.shard.model.document import NOT_WAITING, ExecutedBatch, LiveDocument, decode_head, decode_record
from cluster.shard.model.entries import SEMANTICS, SEMANTICS_MIN, CommandKind
from cluster.shard.model.epochs import epoch_after
from tests.node.core.tally import TallyInstance, session_id
from tests.shard.parts import Parts, with_tally


@given(st.lists(st.integers(0, 99), max_size=8), st.integers(0, 3), st.booleans())
def test_a_checkpoint_round_trips_to_the_same_document_and_the_same_bytes(
    amounts: list[int], sends: int, deleted: bool
) -> None:
    parts = with_tally()
    for amount in amounts:
        parts.apply(parts.add("a", amount))
    for sequence in range(1, sends + 1):
        parts.apply(parts.add("a", 1, session=session_id(1), sequence=sequence))
    if deleted:
        parts.apply(parts.command(CommandKind.DELETE, "a"))
    live = parts.live("a")
    again = LiveDocument.load(live.id, live.record(), None if deleted else live.program)
    assert again.record() == live.record()
    assert (again.position, again.alive, again.chain) == (live.position, not deleted, live.chain)


def test_a_restart_in_the_middle_gives_the_checkpoint_of_an_uninterrupted_run() -> None:
    """By replay or from a record, one position has one record, sessions included (traps 13 and 54)."""
    entries = [("create", 0), ("add", 3), ("add", 4), ("add", 5)]

    def run(parts: Parts, some: list[tuple[str, int]]) -> None:
        for kind, amount in some:
            parts.apply(parts.create("a") if kind == "create" else parts.add("a", amount, session=session_id(amount)))

    straight = Parts()
    run(straight, entries)
    for cut in range(1, len(entries)):
        first = Parts()
        run(first, entries[:cut])
        first.save_all()
        second = Parts(first.engine)
        second.index = cut
        run(second, entries[cut:])
        assert second.live("a").record() == straight.live("a").record()


def test_replay_skips_entries_that_the_checkpoint_contains() -> None:
    """Trap 13: the state, and the entry up to which it goes, are stored as one value."""
    parts = Parts()
    parts.apply(parts.create("a"), parts.add("a", 1))
    parts.save_all()
    restarted = Parts(parts.engine)
    before = restarted.live("a").record()
    assert restarted.commit([parts.create("a"), parts.add("a", 1)], ReadyBuilder(), awaited=False) == []
    assert restarted.live("a").record() == before


@pytest.mark.parametrize(("semantics", "bytes_max"), [(SEMANTICS_MIN, 5), (2, 5), (SEMANTICS, 10 + table.ANSWER_BYTES)])
def test_remembered_answers_are_limited_and_entries_of_the_first_release_keep_their_result(
    monkeypatch: pytest.MonkeyPatch, semantics: int, bytes_max: int
) -> None:
    """The record must fit a frame, however large the answers are."""
    monkeypatch.setattr(table, "ANSWERS_BYTES_MAX", bytes_max)
    parts = Parts()
    adds = [parts.add("a", 1_000, session=session_id(number)) for number in range(4)]
    parts.commit([parts.create("a"), *adds], ReadyBuilder(), semantics=semantics, awaited=False)
    record = parts.live("a").record()
    kept = [bool(session.answers) for session in decode_record(record).sessions.sessions]
    assert kept == ([True] * 4 if semantics == SEMANTICS_MIN else [False, False, False, True])
    parts.apply(adds[-1])
    assert parts.live("a").record() == record, "only a command that runs changes a document"


def test_remembered_answers_count_as_memory_and_as_bytes_of_the_checkpoint() -> None:
    live, answer = LiveDocument(DocumentId("tally", "a")), Answer(1, b"", 0, bytes(100_000), 1, 1)
    before = live.size_bytes(), live.record_bytes()
    live.sessions.record(session_id(1), 0, [answer], 8, 8, 8)
    assert min(live.size_bytes() - before[0], live.record_bytes() - before[1]) >= 100_000


@pytest.mark.parametrize("decode", [decode_record, decode_head])
def test_an_unreadable_checkpoint_is_corruption(decode: Callable[[bytes], object]) -> None:
    parts = with_tally()
    parts.live("a").frozen = "!"
    record = parts.live("a").record()
    members = msgspec.structs.astuple(decode_record(record))
    not_utf_8 = record.replace(b"\xa1!", b"\xa1\xff")
    too_deep = b"\xdc\0%c" % (len(members) + 1) + b"".join(map(msgspec.msgpack.encode, members)) + b"\x91" * 10_000
    for damaged in (not_utf_8, too_deep):
        with pytest.raises(StorageDamaged):
            decode(damaged)


BASE = {"channel": "add", "payload": b"{}", "principal": "a@b", "kind": CommandKind.SEND}


@pytest.mark.parametrize(
    "change",
    [
        {"channel": "refuse"},
        {"payload": b'{"amount":1}'},
        {"principal": "c@b"},
        {"kind": CommandKind.DELETE},
        {"now_ms": 2},
        {"seed": b"s" * 32},
        {"code": Code.REFUSED},
        {"answer": b"2"},
        {"writes": b"w"},
        {"index": 8},
        {"epoch": 2},
        {"chain": b"\1" * 32},
        {"payload": b"{}1", "answer": b""},
    ],
)
def test_the_chain_changes_with_every_part_of_its_input(change: dict[str, object]) -> None:
    def chain(**more: object) -> bytes:
        fields = {**BASE, "now_ms": 1, "seed": bytes(32), "code": Code.OK, "answer": b"1", "writes": b"", **more}
        live = LiveDocument(DocumentId("tally", "a"))
        live.chain = fields.get("chain", live.chain)  # type: ignore[assignment]
        command = Parts().command(
            fields["kind"],  # type: ignore[arg-type]
            "a",
            fields["channel"],  # type: ignore[arg-type]
            fields["payload"],  # type: ignore[arg-type]
            principal=str(fields["principal"]),
        )
        place = (fields.get("epoch", 1), fields.get("index", 7), fields["now_ms"], fields["seed"])
        outcome = Outcome(fields["code"], fields["answer"], fields["writes"])  # type: ignore[arg-type]
        live.extend_chain(ExecutedBatch(*place, [0], [command], [outcome]))  # type: ignore[arg-type]
        return live.chain

    assert chain() == chain()
    assert chain(**change) != chain()


def test_the_chain_distinguishes_the_commands_of_one_entry() -> None:
    def chain(*payloads: bytes, answers: tuple[bytes, ...] = (b"1", b"2"), writes: tuple[bytes, ...] = (b"", b"w")) -> bytes:
        live = LiveDocument(DocumentId("tally", "a"))
        commands = [Parts().command(CommandKind.SEND, "a", "add", payload) for payload in payloads]
        outcomes = [Outcome(Code.OK, answer, written) for answer, written in zip(answers, writes, strict=True)]
        live.extend_chain(ExecutedBatch(1, 1, 1, bytes(32), [0, 1], commands, outcomes))
        return live.chain

    told = {
        chain(b"x", b"y"),
        chain(b"y", b"x"),
        chain(b"xy", b""),
        chain(b"x", b"y", answers=(b"12", b"")),
        chain(b"x", b"y", writes=(b"w", b"")),
    }
    assert len(told) == 5


def test_an_invalid_checkpoint_is_corruption() -> None:
    parts = with_tally()
    good = msgspec.msgpack.decode(parts.live("a").record())
    for bad in (b"", b"\xc1", msgspec.msgpack.encode([1, 2]), msgspec.msgpack.encode([9, *good[1:]])):
        with pytest.raises(StorageDamaged):
            decode_record(bad)


def test_the_ring_buffer_returns_changes_only_as_far_back_as_it_reaches() -> None:
    live = LiveDocument(DocumentId("tally", "a"))
    for number in range(1, 6):
        live.index = number
        live.push_change(Outcome(Code.OK, b"", b"", number, 36), 300)
    assert live.changes_since(5) == []
    assert live.changes_since(3) == [4, 5]
    assert live.changes_since(2) == [3, 4, 5]
    assert live.changes_since(1) is None
    assert live.changes_since(9) is None


def test_a_document_without_state_waits_for_nothing_and_has_no_news() -> None:
    blank = Parts().live("a")
    assert (blank.waiting, blank.items_news(), with_tally().live("a").items_news()) == (NOT_WAITING, None, None)


def test_a_checkpoint_without_senders_replaces_those_that_a_document_has_heard() -> None:
    live = with_tally().live("a")
    record = decode_record(live.record())
    live.heard = DedupTable()
    live.take_sent(record)
    assert live.heard is None


def test_a_document_whose_code_exports_nothing_no_longer_shows_its_earlier_exports() -> None:
    live = with_tally().live("a")
    live.shown = b'{"line":1}'
    assert live.show() == b""


def test_a_recovery_keeps_the_epoch_of_a_document_that_is_newer_or_was_never_created() -> None:
    parts = with_tally()
    assert [epoch_after(parts.live(key), SimpleNamespace(forks=(1,))) for key in ("a", "missing")] == [1, 0]


def test_the_files_of_a_command_are_indexed_at_once_and_those_of_an_adopted_checkpoint_are_requested(monkeypatch) -> None:
    files = {"ab" * 32: 9}
    parts = with_tally()
    adopter = Parts()
    blobs = SimpleNamespace(new_files=lambda: files, files=files)
    monkeypatch.setattr(TallyInstance, "blobs", blobs)
    parts.apply(parts.add("a", 1))
    adopter.cache.adopt(DocumentId("tally", "a"), parts.live("a").record(), ReadyBuilder().batch)
    assert parts.files.awaited_files() == adopter.files.awaited_files() == list(files)
