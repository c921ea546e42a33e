"""Deduplicates messages between documents by storing each sender's last message and its response.

A document sends its messages to each target in order, one at a time (`cluster.shard.proposals.outbox_relay`). A message can
arrive late or twice, because of the network or a deposed leader. The table is bounded, so senders are evicted, after which a
late message would look new. Each message therefore carries a fencing token that the sender obtained from the target. It
consists of the target's epoch and its number of evictions.

Invariant: a message that has run never runs again. Three rules ensure this:

- The target requires the current fencing token from an unknown sender, and the current epoch from a known one.
- The sender uses a token only after confirming that the message is still pending (`cluster.shard.proposals.delivery`).
- A sender is evicted, and a tombstone purged, only after the sender's shard has confirmed that the message is complete.

The table is part of the document's checkpoint, even after deletion, and is used only during apply.
"""

from __future__ import annotations

import enum
from collections import OrderedDict
from collections.abc import Iterable
from itertools import islice
from typing import Final

from msgspec import Struct

from cluster.documents.runtime import LOST, ItemId
from cluster.shard.model.outbox_queries import Fence

MEMORY_BYTES: Final = 512
"""The approximate memory used per sender, excluding the response."""


class DedupEntry(Struct, frozen=True, array_like=True):
    """The last message that a document received from one sending document, with its result code and response."""

    sender: str
    item: ItemId
    code: int
    answer: bytes


class DeliveryDecision(enum.Enum):
    """The deduplication decision for a message from another document."""

    RUN = "run"
    REPEAT = "repeat"
    """The message is a duplicate, and receives the stored response."""
    PASSED = "passed"
    """The sender has already sent a later message."""
    FENCED = "fenced"
    """The message's fencing token is stale."""
    FULL = "full"
    """The table has no space for another sender."""


class DedupTable:
    """One document's deduplication table, which stores the last message from each sending document.

    forgets: the number of times that senders have been evicted.
    """

    __slots__ = ("_last", "forgets")

    def __init__(self, stored: Iterable[DedupEntry] = (), forgets: int = 0) -> None:
        self._last = OrderedDict((one.sender, one) for one in stored)
        """The entries by sender, least recently active first."""
        self.forgets = forgets

    def __len__(self) -> int:
        return len(self._last)

    def last(self, sender: str) -> DedupEntry | None:
        """Return a sender's last message, if it is in the table."""
        return self._last.get(sender)

    def judge(self, sender: str, item: ItemId, fence: Fence, epoch: int, senders_max: int) -> DeliveryDecision:
        """Decide how to treat a message, without changing the table. `epoch` is the document's, and `senders_max` is the
        capacity.
        """
        known = self._last.get(sender)
        if known is not None and item <= known.item:
            return DeliveryDecision.REPEAT if item == known.item else DeliveryDecision.PASSED
        if fence[0] != epoch or (known is None and fence[1] != self.forgets):
            return DeliveryDecision.FENCED
        return DeliveryDecision.FULL if known is None and len(self._last) >= senders_max else DeliveryDecision.RUN

    def remember(self, heard: DedupEntry) -> None:
        """Record an executed message."""
        self._last[heard.sender] = heard
        self._last.move_to_end(heard.sender)

    def forget(self, concluded: Iterable[tuple[str, ItemId]]) -> None:
        """Evict the senders whose messages are complete, unless they have since sent a later one."""
        gone = [sender for sender, item in concluded if (known := self._last.get(sender)) is not None and known.item == item]
        for sender in gone:
            del self._last[sender]
        self.forgets += bool(gone)

    def forget_answers(self) -> None:
        """Drop the responses that have content. A sender that still lacks one learns only that the outcome is unknown."""
        for known in list(self._last.values()):
            if known.answer not in (b"", b"null"):
                self._last[known.sender] = DedupEntry(known.sender, known.item, LOST, b"")

    def quietest(self, first: int, count: int) -> list[DedupEntry]:
        """Return up to `count` of the least recently active senders, skipping the `first` ones."""
        return list(islice(self._last.values(), first, first + count))

    @property
    def size_bytes(self) -> int:
        """Approximate size in memory."""
        return sum(len(one.answer) + MEMORY_BYTES for one in self._last.values())

    def to_stored(self) -> tuple[DedupEntry, ...]:
        """Return the entries as the checkpoint stores them. Equal tables produce equal values."""
        return tuple(self._last.values())
