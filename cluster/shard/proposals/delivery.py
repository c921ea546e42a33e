"""Brings the items of one document to another one: decides what its leader does next.

    glance    a replica near by, which may be behind, says what the target remembers of this sender, and its fence
    ask       if that is not enough, the target's leader says the same, and whether the target exists
    confirm   this leader makes sure that it still leads, and that the item still waits
    create    the target does not exist, and the item asks for it
    deliver   the item goes into the target's log, with the fence
    conclude  the sender is told what came of it

After the first item, the next ones are delivered at once. Anything unexpected leads back to a question, so a lost answer or a
new leader needs no special case.

A fence may only be used after a confirmation that began when it was known. Otherwise a leader that was replaced could bring an
item that is concluded and forgotten. Items from before a cut of the sender's history (a thaw, or a recovery of its shard)
are only asked for. They may be concluded already, in the history that was lost.

Invariant: what is concluded is true for ever. An item that did not run never will.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from cluster.documents.runtime import ABSENT, LOST, ItemId
from cluster.shard.messages.items import Fence, Memory, Standing


class Ending(NamedTuple):
    """What came of an item. code: how its handler ended; runtime.ABSENT or LOST if the target does not say that it has run."""

    code: int
    answer: bytes = b""


class Act(enum.Enum):
    """What to do next: see the module."""

    GLANCE = "glance"
    ASK = "ask"
    CONFIRM = "confirm"
    CREATE = "create"
    DELIVER = "deliver"
    CONCLUDE = "conclude"


class DeliveryStateMachine:
    """One sender and one target.

    fence: what items are delivered with; None if it must be asked for. ending: what came of the present item.
    """

    __slots__ = ("_creates", "_cut", "_item", "_told", "ending", "fence")

    def __init__(self) -> None:
        self.fence: Fence | None = None
        self.ending = Ending(ABSENT)
        self._item: ItemId = (0, 0, 0)
        self._cut = False
        self._creates = False
        self._told: Memory | None = None

    def begin(self, item: ItemId, *, cut: bool, creates: bool) -> Act:
        """The first item that waits. cut: it is from before a cut. creates: the target is to be created if it never existed."""
        self._item, self._cut, self._creates = item, cut, creates
        if cut:
            return Act.ASK
        return Act.GLANCE if self.fence is None else Act.DELIVER

    def glanced(self, memory: Memory | None) -> Act:
        """The answer to GLANCE, of any age; None if there was none. It is enough if the target was there and had not heard of
        the item: with an outdated fence the item is refused. Nothing is concluded from it.
        """
        if memory is None or memory.standing is not Standing.ALIVE or (memory.item is not None and memory.item >= self._item):
            return Act.ASK
        return self.told(memory)

    def told(self, memory: Memory) -> Act:
        """The answer to ASK. It must not be older than the question."""
        if memory.item == self._item:
            return self._conclude(Ending(memory.code, memory.answer))
        if self._cut or (memory.item is not None and memory.item > self._item):
            return self._conclude(Ending(LOST))
        if memory.standing is Standing.DELETED or (memory.standing is Standing.NEVER and not self._creates):
            return self._conclude(Ending(ABSENT, b"" if memory.item else memory.answer))
        self._told = memory
        return Act.CONFIRM

    def confirmed(self) -> Act:
        """This leader still leads, and the item still waits."""
        memory, self._told = self._told, None
        assert memory is not None, "a fence was told"
        if memory.standing is not Standing.ALIVE:
            return Act.CREATE
        self.fence = memory.fence
        return Act.DELIVER

    def answered(self, ending: Ending | None) -> Act:
        """The answer to CREATE or DELIVER. ending: None unless the item is concluded by it."""
        if ending is not None:
            return self._conclude(ending)
        self.fence = None
        return Act.ASK

    def _conclude(self, ending: Ending) -> Act:
        self.ending = ending
        return Act.CONCLUDE
