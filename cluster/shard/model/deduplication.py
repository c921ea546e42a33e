"""Lets each item that a document gets from another one run once: remembers the last item of every sender, and its answer.

A document sends another one its items in order, one at a time (`cluster.shard.proposals.outbox_relay`). An item can come late
or twice, over the network or from a leader that does not know yet that it was replaced. The memory makes each of them run once.
It is bounded, so senders are forgotten. Then a late item would look like a new one. So an item has a fence, which the target
told its sender: it names the target's epoch, and how often the target has forgotten somebody.

Invariant: an item that has run never runs again. What makes this true is

- here: an unknown sender needs the present fence, and a known one the present epoch;
- at the sender: a fence is used only after it was confirmed that the item still waits (`cluster.shard.proposals.delivery`);
- a sender is forgotten only when its own shard has said that the item is concluded.

The memory is part of the document's record, also of a deleted one, and is used only while entries are applied.
"""

from __future__ import annotations

import enum
from collections import OrderedDict
from collections.abc import Iterable
from itertools import islice
from typing import Final

from msgspec import Struct

from cluster.documents.runtime import ItemId
from cluster.shard.messages.items import Fence

MEMORY_BYTES: Final = 512
"""Memory of one sender, without the answer."""


class DedupEntry(Struct, frozen=True, array_like=True):
    """The last item of one sender. code, answer: what came of it."""

    sender: str
    item: ItemId
    code: int
    answer: bytes


class Verdict(enum.Enum):
    """What to do with an item."""

    RUN = "run"
    REPEAT = "repeat"
    """It has run. The first answer is given again."""
    PASSED = "passed"
    """The sender has sent something later."""
    FENCED = "fenced"
    """Its fence is not the present one."""
    FULL = "full"
    """There is no room for another sender."""


class DedupTable:
    """The memory of one document. forgets: how often it has forgotten senders."""

    __slots__ = ("_last", "forgets")

    def __init__(self, stored: Iterable[DedupEntry] = (), forgets: int = 0) -> None:
        self._last = OrderedDict((one.sender, one) for one in stored)
        """By sender. Whoever has not sent anything for longest comes first."""
        self.forgets = forgets

    def __len__(self) -> int:
        return len(self._last)

    def last(self, sender: str) -> DedupEntry | None:
        """The last item of a sender."""
        return self._last.get(sender)

    def judge(self, sender: str, item: ItemId, fence: Fence, epoch: int, senders_max: int) -> Verdict:
        """What to do with an item. epoch: the document's. senders_max: how many are remembered. Changes nothing."""
        known = self._last.get(sender)
        if known is not None and item <= known.item:
            return Verdict.REPEAT if item == known.item else Verdict.PASSED
        if fence[0] != epoch or (known is None and fence[1] != self.forgets):
            return Verdict.FENCED
        return Verdict.FULL if known is None and len(self._last) >= senders_max else Verdict.RUN

    def remember(self, heard: DedupEntry) -> None:
        """An item has run."""
        self._last[heard.sender] = heard
        self._last.move_to_end(heard.sender)

    def forget(self, concluded: Iterable[tuple[str, ItemId]]) -> None:
        """Forget senders whose items are concluded, unless they have sent something later."""
        gone = [sender for sender, item in concluded if (known := self._last.get(sender)) is not None and known.item == item]
        for sender in gone:
            del self._last[sender]
        self.forgets += bool(gone)

    def quietest(self, first: int, count: int) -> list[DedupEntry]:
        """The senders that have not sent anything for longest, without the `first` ones."""
        return list(islice(self._last.values(), first, first + count))

    @property
    def size_bytes(self) -> int:
        """Approximate size in memory."""
        return sum(len(one.answer) + MEMORY_BYTES for one in self._last.values())

    def stored(self) -> tuple[DedupEntry, ...]:
        """The items as the record has them. Equal memories give equal values."""
        return tuple(self._last.values())
