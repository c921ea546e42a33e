"""Tests for reads, listings, and reads that wait for leadership confirmation."""

from __future__ import annotations

import msgspec
import pytest

from cluster.errors import StorageDamaged, StorageError
from cluster.errors.obstacles import Obstacle
from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.ids import DocumentId
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import CommandKind
from cluster.shard.reads import listings
from cluster.shard.refusals import failure_for_clients
from cluster.shard.waiting import reads as waiting_reads
from cluster.shard.waiting.reads import WaitingReads
from cluster.shard.waiting.set_aside import UnansweredReads
from cluster.shard.waiting.table import WaitingTable
from tests.node.core.tally import TallyInstance
from tests.node.core.world import failure_of
from tests.shard.parts import STREAM, Parts, with_tally


def listed(parts: Parts, prefix: str = "", page: int = 3) -> list[list[str]]:
    """All pages."""
    pages: list[list[str]] = []
    token = b""
    while True:
        reply = parts.read(parts.operation(Kind.LIST, "", prefix, token, credit=page))
        assert reply.failure is None
        body = msgspec.json.decode(reply.payload)
        pages.append([document["key"] for document in body["documents"]])
        token = body["next_page_token"].encode()
        if not token:
            return pages
        assert len(pages) < 100


def test_a_slow_view_is_computed_over_several_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = with_tally()
    answers = iter([False, False, True])
    monkeypatch.setattr(TallyInstance, "prepare", lambda instance, who: next(answers))
    waiting = WaitingReads(WaitingTable())
    turn, read = ReadyBuilder(), parts.operation(Kind.READ, "a")
    waiting.defer((STREAM, read))
    turns = 0
    while not turn.replies:
        turns += 1
        unanswered = UnansweredReads()
        for stream, operation in waiting.next_deferred(("tally", "a")):
            parts.reader.run(stream, operation, turn, 1.0, unanswered)
        for again in unanswered.set_aside.of(Obstacle.TURN):
            waiting.defer(again)
        assert len(waiting) == (turns < 3)
    assert (turns, turn.replies[STREAM][0].failure) == (3, None)


def test_pages_hold_every_living_document_once_in_order() -> None:
    parts = Parts()
    keys = [f"k{number:02}" for number in range(10)] + ["other", "kü"]
    for key in keys:
        parts.apply(parts.create(key))
    parts.apply(parts.command(CommandKind.DELETE, "k03"))
    pages = listed(parts, "k")
    assert [key for page in pages for key in page] == sorted(set(keys) - {"k03", "other"}, key=str.encode)
    assert all(len(page) <= 3 for page in pages)


@pytest.mark.parametrize("bytes_max", [listings.LIST_BYTES_MAX, 1])
@pytest.mark.parametrize("page", [1, 2, 3])
def test_a_listing_shows_what_the_same_turn_created_before_its_batch_is_written(
    page: int, bytes_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new leader applies what its predecessor committed and answers waiting listings in one turn."""
    monkeypatch.setattr(listings, "LIST_BYTES_MAX", bytes_max)
    parts = Parts()
    for key in ("b", "d", "e"):
        parts.apply(parts.create(key))
    monkeypatch.setattr(parts, "write", lambda turn: None)
    for key in ("c", "a", "f", "g"):
        parts.apply(parts.create(key))
    for key in ("d", "f"):
        parts.apply(parts.command(CommandKind.DELETE, key))
    assert [key for keys in listed(parts, page=page) for key in keys] == ["a", "b", "c", "e", "g"]


def test_the_scans_for_one_page_share_its_byte_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = Parts()
    for key in "abcdefghijklmn":
        parts.apply(parts.create(key))
        parts.apply(parts.command(CommandKind.DELETE, key))
    sizes = [len(body) for _, body in parts.records.scan_all(0, None, 1 << 20)]
    monkeypatch.setattr(listings, "LIST_BYTES_MAX", 3 * min(sizes))
    assert len(listed(parts, page=1)) == 5, "each page passes three of the 14 tombstones"


def test_a_page_with_many_deleted_documents_is_short_and_the_next_one_continues(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listings, "LIST_ROWS_MAX", 8)
    parts = Parts()
    for number in range(40):
        parts.apply(parts.create(f"k{number:02}"))
        if number < 39:
            parts.apply(parts.command(CommandKind.DELETE, f"k{number:02}"))
    pages = listed(parts)
    assert [key for page in pages for key in page] == ["k39"]
    assert len(pages) > 3


def test_a_page_ends_when_enough_bytes_of_checkpoints_are_read_and_the_next_one_continues(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    parts = Parts()
    keys = [f"k{number}" for number in range(7)]
    for key in keys:
        parts.apply(parts.create(key))
    record_bytes = len(parts.cache.read_checkpoint(DocumentId("tally", "k0")) or b"")
    monkeypatch.setattr(listings, "LIST_BYTES_MAX", 3 * record_bytes)
    assert listed(parts, page=1000) == [keys[:3], keys[3:6], keys[6:]]


@pytest.mark.parametrize("more", [{"payload": b"$"}, {"payload": b"\xff"}, {"credit": -1}, {"credit": 1001}, {"channel": "\0"}])
def test_an_invalid_listing_is_refused(more: dict[str, object]) -> None:
    parts = Parts()
    fields = {"channel": "", "payload": b"", **more}
    reply = parts.read(parts.operation(Kind.LIST, "", **fields))  # type: ignore[arg-type]
    assert not failure_of(reply).retryable


def test_a_position_not_reached_yet_is_retryable_whatever_is_known_of_the_document() -> None:
    parts = with_tally()
    parts.apply(parts.command(CommandKind.DELETE, "a"))

    def at(key: str, epoch: int, index: int) -> str:
        more = {"consistency": Consistency.AT_LEAST, "epoch": epoch, "index": index}
        reply = parts.read(parts.operation(Kind.READ, key, "", b"", **more))
        return reply.failure.reason if reply.failure else ""

    assert at("a", 1, 3) == "UNAVAILABLE"
    assert at("a", 2, 1) == "UNAVAILABLE"
    assert at("b", 1, 1) == "UNAVAILABLE"
    assert at("a", 1, 2) == "DOCUMENT_DELETED"
    parts.apply(parts.create("a"))
    assert at("a", 2, 1) == ""
    assert at("a", 1, 2) == "POSITION_REWOUND"


def asked(number: int, kind: Kind = Kind.READ) -> Operation:
    return Operation(number, kind, "tally", "a", "alice@acme")


def test_reads_that_arrive_together_share_a_context_and_each_is_answered_once() -> None:
    reads = WaitingReads(WaitingTable())
    for number in (1, 2):
        assert reads.add(STREAM, asked(number))
    first = reads.begin()
    assert reads.add(STREAM, asked(3))
    assert first is not None
    reads.confirm(first, 10)
    assert not reads.answerable(9)
    assert reads.ready(9) == []
    assert [operation.id for _, operation in reads.ready(10)] == [1, 2]
    second = reads.begin()
    assert second not in (None, first)
    assert [operation.id for _, operation in reads.refuse_all()] == [3]
    assert (len(reads), reads.asked, reads.begin()) == (0, False, None)


def test_refusing_all_includes_confirmed_reads() -> None:
    reads = WaitingReads(WaitingTable())
    reads.add(STREAM, asked(1))
    context = reads.begin()
    assert context is not None
    reads.confirm(context, 10)
    assert [operation.id for _, operation in reads.refuse_all()] == [1]
    assert not reads.answerable(99)


def test_a_cancelled_watch_is_never_opened_and_a_read_of_the_same_number_stays() -> None:
    table = WaitingTable()
    reads, watches = WaitingReads(table), table.watches
    reads.add(STREAM, asked(1, Kind.WATCH))
    reads.add(STREAM, asked(2))
    context = reads.begin()
    assert context is not None
    watches.cancel(STREAM, 1)
    watches.cancel(STREAM, 2)
    reads.confirm(context, 1)
    assert [operation.id for _, operation in reads.ready(1)] == [2]
    assert len(reads) == 0


def test_lease_reads_are_tracked_separately_and_can_be_returned() -> None:
    reads = WaitingReads(WaitingTable())
    for number, kind in ((1, Kind.READ), (2, Kind.WATCH), (3, Kind.LIST)):
        reads.add(STREAM, asked(number, kind))
    leased = reads.begin(by_lease=True)
    assert leased is not None
    reads.confirm(leased, 5, by_lease=True)
    assert (reads.arrived, reads.asked) == (True, False), "a watch waits for a round"
    assert reads.answerable(5)
    assert reads.ready(5) == []
    computed = reads.ready_by_lease(5)
    assert [operation.id for _, operation in computed] == [1, 3]
    assert len(reads) == 1
    reads.ask_again(computed)
    assert len(reads) == 3
    again = reads.begin()
    assert again is not None
    reads.confirm(again, 5)
    assert [operation.id for _, operation in reads.ready(5)] == [1, 3, 2]


def test_refusing_all_includes_reads_under_a_lease() -> None:
    reads = WaitingReads(WaitingTable())
    reads.add(STREAM, asked(1))
    context = reads.begin(by_lease=True)
    assert context is not None
    reads.confirm(context, 10, by_lease=True)
    assert [operation.id for _, operation in reads.refuse_all()] == [1]
    assert (len(reads), reads.answerable(99)) == (0, False)


def test_waiting_reads_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting_reads, "READS_WAITING_MAX", 1)
    reads = WaitingReads(WaitingTable())
    assert reads.add(STREAM, asked(1))
    assert not reads.add(STREAM, asked(2))


def test_of_a_watch_that_was_sent_twice_only_the_newer_one_is_opened() -> None:
    table = WaitingTable()
    reads, watches = WaitingReads(table), table.watches
    newer = asked(1, Kind.WATCH)
    reads.add(STREAM, asked(1, Kind.WATCH))
    reads.add(STREAM, newer)
    context = reads.begin()
    assert context is not None
    reads.confirm(context, 1)
    ((_, taken),) = reads.ready(1)
    assert taken is newer
    assert (len(reads), list(watches.streams)) == (0, [])


def test_many_reads_are_answered_in_batches_and_each_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting_reads, "READS_AT_ONCE", 3)
    reads = WaitingReads(WaitingTable())
    for batch in ((1, 2), (3, 4), (5,)):
        for number in batch:
            reads.add(STREAM, asked(number))
        context = reads.begin()
        assert context is not None
        reads.confirm(context, batch[0])
    assert [operation.id for _, operation in reads.ready(3)] == [1, 2, 3]
    assert reads.answerable(3)
    assert [operation.id for _, operation in reads.ready(3)] == [4]
    assert (reads.answerable(3), len(reads)) == (False, 1)
    assert [operation.id for _, operation in reads.ready(5)] == [5]


def test_corruption_is_hidden_from_clients_and_a_failing_engine_stops_the_node() -> None:
    assert failure_for_clients(StorageDamaged("rot")).retryable
    with pytest.raises(StorageError):
        failure_for_clients(StorageError("input/output error"))
