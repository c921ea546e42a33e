"""Tests that the deduplication table never lets a message run twice."""

from __future__ import annotations

import pytest

from cluster.shard.model.deduplication import MEMORY_BYTES, DedupEntry, DedupTable, DeliveryDecision

EPOCH = 1_000
EARLIER, LAST, NEXT = (1, 1, 0), (1, 2, 0), (1, 2, 1)


def table_of(senders: str, forgets: int = 0) -> DedupTable:
    return DedupTable([DedupEntry(sender, LAST, 0, b"null") for sender in senders], forgets)


def test_a_late_message_of_an_evicted_sender_is_fenced() -> None:
    table = table_of("a")
    fence = (EPOCH, table.forgets)
    table.forget([("a", LAST)])
    assert table.judge("a", LAST, fence, EPOCH, 9) is DeliveryDecision.FENCED
    assert table.judge("a", NEXT, (EPOCH, table.forgets), EPOCH, 9) is DeliveryDecision.RUN


@pytest.mark.parametrize("epochs_ahead", [-1, 0, 1])
@pytest.mark.parametrize("forgets", [0, 1, 2])
def test_a_known_sender_needs_the_epoch_and_a_new_one_the_whole_token(epochs_ahead: int, forgets: int) -> None:
    table, fence = table_of("ab", forgets=1), (EPOCH + epochs_ahead, forgets)
    known = [table.judge("a", item, fence, EPOCH, 2) for item in (EARLIER, LAST, NEXT)]
    assert known == [
        DeliveryDecision.PASSED,
        DeliveryDecision.REPEAT,
        DeliveryDecision.FENCED if epochs_ahead else DeliveryDecision.RUN,
    ]
    new = [table.judge("c", LAST, fence, EPOCH, capacity) for capacity in (1, 2, 3)]
    assert new == (
        [DeliveryDecision.FULL, DeliveryDecision.FULL, DeliveryDecision.RUN]
        if fence == (EPOCH, 1)
        else [DeliveryDecision.FENCED] * 3
    )


def test_only_the_completion_of_its_last_message_evicts_a_sender() -> None:
    table = table_of("abc")
    table.forget([("a", EARLIER), ("b", NEXT), ("unknown", LAST)])
    assert (len(table), table.forgets) == (3, 0)
    table.forget([("a", LAST), ("b", LAST)])
    assert (table.to_stored(), table.forgets, table.size_bytes) == (table_of("c").to_stored(), 1, MEMORY_BYTES + len(b"null"))


def test_senders_are_ordered_by_their_last_message() -> None:
    table = table_of("abcde")
    table.remember(DedupEntry("a", NEXT, 0, b""))
    assert [entry.sender for entry in table.quietest(1, 3)] == ["c", "d", "e"]
