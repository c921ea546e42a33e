"""Tests that every field of a document survives its checkpoint, and of the values that are derived from those fields."""

from __future__ import annotations

from itertools import combinations, product
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.documents.handlers.outbox import ITEM_BYTES
from cluster.documents.runtime import Code, Item, Outcome
from cluster.ids import DocumentId
from cluster.raft.lineage import Lineage
from cluster.shard.model.deduplication import DedupEntry, DedupTable
from cluster.shard.model.document import (
    DOCUMENT_MEMORY_BYTES,
    FREEZE_AFTER_DIVERGENCE,
    FREEZE_AFTER_POISON,
    LiveDocument,
    decode_record,
    packs_of,
    waiting_of,
)
from cluster.shard.model.epochs import EPOCHS_SKIPPED, raise_epoch, reach
from cluster.shard.model.failed_commands import Dropped, FailedCommands
from cluster.shard.model.lifetime import Lifetime, first_due_ms
from cluster.shard.storage.checkpoints import NOT_WAITING, PendingWork
from tests.documents.conftest import Stage, handler_source

NAME = DocumentId("stage", "one")
ITEM = Item((1, 1, 0), "other/a", "go", b"[1]", defaults=b"{}")
OPTIONAL = {
    "frozen": FREEZE_AFTER_POISON,
    "upgraded_index": 3,
    "upgrade_failed": 4,
    "parting": (ITEM,),
    "healed": (1, 2),
    "aborted_ms": (5,),
    "imported": b"digest",
    "erased_ms": 6,
    "created_epoch": 2,
    "lifetime": Lifetime(7, 9),
    "ended_ms": 10,
    "failed": FailedCommands(dropped=Dropped((1, 2), 3, 4)),
}


@pytest.fixture(scope="module")
def exporter() -> Stage:
    made = Stage(
        handler_source("pass", "from cluster import Aggregate, measure")
        + "    @read.export\n    def one(self) -> int:\n        return 1\n"
        + "class All(Aggregate, source=Stage.one):\n    gate = anyone\n    count = measure.count()\n"
    )
    made.create()
    return made


def document(code: Stage | None = None, **fields: object) -> LiveDocument:
    live = LiveDocument(NAME)
    if code is not None:
        live.begin(code.program, code.instance, b"code", 2, 5)
    for name, value in fields.items():
        setattr(live, name, value)
    return live


def test_any_two_optional_fields_survive_a_checkpoint(exporter: Stage) -> None:
    for names in combinations(OPTIONAL, 2):
        fields = {name: OPTIONAL[name] for name in names}
        live = document(None if fields.keys() & {"erased_ms", "ended_ms"} else exporter, **fields)
        loaded = LiveDocument.load(NAME, live.record(), live.program)
        assert {name: value for name in OPTIONAL if (value := getattr(loaded, name))} == fields
        assert (loaded.shown, loaded.heard, loaded.rested) == (b'{"one":1}' if live.alive else None, None, True)
        assert (loaded.record(), loaded.stored_waiting) == (live.record(), live.waiting)


def test_the_fencing_token_survives_without_any_sender() -> None:
    assert LiveDocument.load(NAME, document(heard=DedupTable((), 3)).record(), None).heard.forgets == 3


def test_a_stub_keeps_the_position_and_the_exports(exporter: Stage) -> None:
    live = document(exporter, upgraded_index=3, upgrade_failed=4)
    whole = live.record()
    for row in (None, (2, 5)):
        live.pack, live.last_row = "cold/1", row
        assert decode_record(live.record()) == replace(decode_record(whole), format=2, state=b"", pack="cold/1", last_row=row)
    assert packs_of([whole, live.record()]) == {"cold/1"}


def test_a_checkpoint_has_the_pending_work_of_its_document(exporter: Stage) -> None:
    for live, expected in [
        (document(exporter), NOT_WAITING),
        (document(exporter, lifetime=Lifetime(7, 9)), PendingWork(due_ms=16)),
        (document(exporter, parting=(ITEM,)), PendingWork(sends=True)),
        (document(exporter, frozen=FREEZE_AFTER_POISON), PendingWork(repair=True)),
        (document(exporter, frozen=FREEZE_AFTER_DIVERGENCE, parting=(ITEM,)), NOT_WAITING),
        (document(frozen=FREEZE_AFTER_POISON), NOT_WAITING),
        (document(erased_ms=6), PendingWork(erased_ms=6)),
        (document(ended_ms=6), PendingWork(ended_ms=6)),
        (document(ended_ms=6, parting=(ITEM,)), PendingWork(sends=True)),
    ]:
        assert live.waiting == waiting_of(live.record()) == expected
    assert waiting_of(b"corrupt") == NOT_WAITING
    assert [first_due_ms(alarm_ms, Lifetime(7, 9)) for alarm_ms in (None, 15, 17)] == [16, 15, 16]


def test_a_document_that_was_never_created_has_only_zeros() -> None:
    blank = document()
    assert [name for name in LiveDocument.__slots__ if isinstance(value := getattr(blank, name), int | float) and value] == []
    assert (blank.record_bytes(), blank.size_bytes()) == (256, DOCUMENT_MEMORY_BYTES + blank.sessions.memory_bytes)


def test_sizes_are_the_sums_of_their_parts(exporter: Stage) -> None:
    heard = DedupTable([DedupEntry("other/a", ITEM.id, 0, b"null")])
    live, messages = document(exporter, heard=heard, parting=(ITEM,), ring_bytes=63), heard.size_bytes + ITEM_BYTES + 5
    assert live.record_bytes() == document().record_bytes() + messages + exporter.instance.size_bytes()
    assert live.size_bytes() == document().size_bytes() + messages + exporter.instance.memory_bytes() + 63


def test_undelivered_messages_stay_in_order_after_a_deletion() -> None:
    live = document(parting=(ITEM, replace(ITEM, id=(1, 3, 0))))
    assert live.first_items() == {ITEM.to: ITEM}
    assert [index for index in range(5) if live.has_sent((1, index, 0))] == [1, 3]


@pytest.mark.parametrize(("bytes_max", "kept"), [(0, 1), (383, 2), (384, 3)])
def test_the_ring_buffer_has_the_newest_changes_that_fit(bytes_max: int, kept: int) -> None:
    live = document()
    for index in range(1, 7):
        live.index = index
        live.push_change(Outcome(Code.OK, b"", changes=index, change_bytes=64), bytes_max)
        assert live.ring_bytes == 128 * min(index, kept)
        for since in range(9):
            assert live.changes_since(since) == (list(range(since + 1, index + 1)) if 0 <= index - since <= kept else None)
    live.clear_ring()
    assert (live.ring_bytes, live.changes_since(5), live.changes_since(6)) == (0, None, [])


def test_only_consecutive_heals_lose_no_command() -> None:
    live = document(epoch=2, upgraded_index=3)
    live.continue_in(3)
    live.continue_in(5)
    assert (live.uncut_epoch, live.epoch, live.upgraded_index) == (2, 5, 0)
    live.epoch = 6
    assert live.uncut_epoch == 6


def test_a_recovery_gives_the_same_epoch_in_memory_on_loading_and_in_a_replay() -> None:
    lineage = Lineage().with_fork(10).with_fork(20, 5)
    for epoch, applied in [(3, 9), (EPOCHS_SKIPPED + 3, 10), (EPOCHS_SKIPPED + 3, 19)]:
        copies = [document(epoch=epoch, applied_through=applied, upgraded_index=2, parting=(ITEM,)) for _ in range(3)]
        in_memory, loaded, replayed = copies
        for index in (10, 20, 30):
            raise_epoch(in_memory, lineage.until(index))
        raise_epoch(loaded, lineage)
        reach(replayed, 5 * EPOCHS_SKIPPED + 4)
        assert in_memory.record() == loaded.record()
        assert (loaded.applied_through, loaded.parting[0].cut) == (20, True)
        for live in copies:
            assert (live.epoch, live.epoch_floor, live.upgraded_index) == (5 * EPOCHS_SKIPPED + 3, 5 * EPOCHS_SKIPPED, 0)


def test_each_recovery_raises_even_an_epoch_beyond_its_timeline() -> None:
    live = document(epoch=7 * EPOCHS_SKIPPED)
    raise_epoch(live, Lineage((10, 20)))
    assert live.epoch == 9 * EPOCHS_SKIPPED


def test_a_replay_creates_a_document_in_its_original_epoch() -> None:
    for timeline, epoch in product([0, 2], [1, 2, 7]):
        live = document()
        reach(live, timeline * EPOCHS_SKIPPED + epoch)
        assert (live.epoch, live.next_epoch) == (0, timeline * EPOCHS_SKIPPED + epoch)


def test_a_partial_encoding_is_finished_only_if_it_is_of_the_current_state(exporter: Stage) -> None:
    for root, state in [(exporter.instance.tree, b"finished"), (object(), exporter.instance.dump())]:
        dump = SimpleNamespace(root=root, finish=lambda: [b"fin", b"ished"])
        assert decode_record(b"".join(document(exporter).record_parts(dump))).state == state


@pytest.mark.parametrize("length", [0, 255, 256, 65_535, 65_536])
def test_the_parts_of_a_checkpoint_are_the_bytes_of_the_whole(exporter: Stage, length: int, monkeypatch) -> None:
    live = document(exporter)
    live.overdue_ms = length  # with it, the array has a longer header
    monkeypatch.setattr(type(live.instance), "dump", lambda _: bytes(length))
    dump = SimpleNamespace(root=live.tree, finish=lambda: [bytes(length // 2), bytes(length - length // 2)])
    assert b"".join(live.record_parts(dump)) == live.record()
