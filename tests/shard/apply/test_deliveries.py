"""Tests for applying messages between documents as log commands.

tests/node/core/clients/test_sends.py covers whole clusters.
"""

from __future__ import annotations

from types import SimpleNamespace

import msgspec

from cluster.documents.handlers.outbox import ITEM_BYTES, DeliveryResult
from cluster.documents.runtime import SENT_CHANNEL, Item, Settings
from cluster.errors import DocumentDeleted, Overloaded
from cluster.ids import DocumentId
from cluster.shard.apply.deliveries import ForgetOrder
from cluster.shard.model.deduplication import DedupEntry, DedupTable
from cluster.shard.model.document import LiveDocument, decode_record
from cluster.shard.model.entries import SUBSCRIBER, CommandKind, principal_of
from tests.node.core.world import failure_of
from tests.shard.parts import Parts, with_tally


def test_concluding_an_outbox_item_of_a_deleted_document_needs_no_code() -> None:
    parts = Parts()
    parts.apply(parts.create("a"), parts.command(CommandKind.DELETE, "a"))
    live = parts.live("a")
    live.parting = (Item((1, 2, 1), "tally/b", "take", b"{}"),)
    payload = msgspec.json.encode(DeliveryResult((1, 2, 1), 0))
    more = {"principal": principal_of("tally/b"), "code_hash": b"nowhere any more"}
    concluded = parts.command(CommandKind.SENT, "a", SENT_CHANNEL, payload, **more)
    index = live.index
    parts.apply(concluded, concluded)
    assert (live.index, live.parting) == (index + 1, ())
    assert decode_record(live.record()).parting == ()


def test_an_item_that_comes_late_does_not_create_its_target_again() -> None:
    parts = Parts()
    late = parts.create("a", principal=principal_of("tally/b"))
    created, deleted, refused = parts.apply(late, parts.command(CommandKind.DELETE, "a"), late)
    assert (created.failure, deleted.failure) == (None, None)
    assert failure_of(refused).reason == DocumentDeleted.reason
    assert not parts.live("a").alive
    assert parts.apply(parts.create("a"))[0].failure is None


def test_forgetting_a_sender_does_not_force_a_checkpoint() -> None:
    parts = with_tally()
    live = parts.live("a")
    live.heard = DedupTable([DedupEntry("tally/b", (1, 2, 1), 0, b"")])
    order = msgspec.json.encode(ForgetOrder((("tally/b", (1, 2, 1)),)))
    assert parts.apply(parts.command(CommandKind.FORGET, "a", payload=order, principal=SUBSCRIBER))[0].failure is None
    assert (len(live.heard), list(parts.cache.unsaved)) == (0, [("tally", "a")])


def test_a_document_cannot_be_deleted_again_while_earlier_epochs_have_too_large_an_outbox() -> None:
    parts = with_tally()
    live, most = parts.live("a"), Settings().outbox_bytes_max // (ITEM_BYTES + len(b"{}"))
    before = live.size_bytes()
    live.parting = tuple(Item((1, 2, number), "tally/b", "take", b"{}") for number in range(most + 1))
    assert live.size_bytes() > before + ITEM_BYTES * most
    delete = parts.command(CommandKind.DELETE, "a")
    [refused] = parts.apply(delete)
    assert refused.failure is not None
    assert (refused.failure.reason, refused.failure.details["bound"]) == (Overloaded.reason, "outbox_bytes_max")
    live.parting = live.parting[1:]
    assert parts.apply(delete)[0].failure is None


def test_what_was_sent_before_a_cut_is_still_marked_when_its_sender_is_deleted() -> None:
    live = LiveDocument(DocumentId("tally", "a"))
    live.epoch = 2
    items = tuple(Item((epoch, 5, 1), "tally/b", "take", b"{}") for epoch in (1, 2))
    live.instance = SimpleNamespace(outbox=SimpleNamespace(all=lambda: items))  # type: ignore[assignment]
    live.part()
    assert [item.cut for item in live.parting] == [True, False]
