"""The state machine that delivers outbox items from one document to another. It selects the next action of the sender's leader:

    glance    read the target's deduplication entry and fence for this sender from a nearby, possibly stale replica
    ask       if that is inconclusive, read them from the target's leader, which also reports whether the target exists
    confirm   confirm that this replica is still the leader and that the item is still pending
    create    create the target, if it does not exist and the item requests that
    deliver   append the item to the target's log, together with the fence
    conclude  report the result to the sender

After the first item, subsequent items are delivered immediately. Any unexpected result leads back to a query, so a lost
response or a failover needs no special case.

A fence may be used only after a confirmation that started once the fence was known. Otherwise a deposed leader could deliver an
item that is already concluded and evicted from the deduplication table. Items that predate a truncation of the sender's history
(by a thaw, or a recovery of its shard) are only queried, never delivered: they may already have been concluded in the lost
history.

Invariant: a conclusion is final. An item that is reported as not having run will never run.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from cluster.documents.runtime import ABSENT, LOST, ItemId
from cluster.shard.model.outbox_queries import DedupState, Fence, TargetStatus


class DeliveryOutcome(NamedTuple):
    """The result of delivering a message from a document's outbox.

    code: the result code of the target's handler. It is `runtime.ABSENT` or `runtime.LOST` if the target does not report having
    run the handler.
    """

    code: int
    answer: bytes = b""


class DeliveryAction(enum.Enum):
    """The next action that a shard's leader takes to deliver a message from one document to another.

    The module docstring describes each action.
    """

    GLANCE = "glance"
    ASK = "ask"
    CONFIRM = "confirm"
    CREATE = "create"
    DELIVER = "deliver"
    CONCLUDE = "conclude"


class DeliveryStateMachine:
    """The state machine that delivers the messages (items) in one document's outbox to one target document exactly once.

    fence: the fencing token to deliver items with, or None if the token must first be read from the target.
    ending: the result of the current item.
    """

    __slots__ = ("_creates", "_cut", "_dedup_state", "_item", "ending", "fence")

    def __init__(self) -> None:
        self.fence: Fence | None = None
        self.ending = DeliveryOutcome(ABSENT)
        self._item: ItemId = (0, 0, 0)
        self._cut = False
        self._creates = False
        self._dedup_state: DedupState | None = None

    def begin(self, item: ItemId, *, cut: bool, creates: bool) -> DeliveryAction:
        """Start delivering the first pending item.

        cut: whether the item predates a truncation of the sender's history.
        creates: whether to create the target if it never existed.
        """
        self._item = item
        self._cut = cut
        self._creates = creates
        if cut:
            return DeliveryAction.ASK
        return DeliveryAction.GLANCE if self.fence is None else DeliveryAction.DELIVER

    def on_glance(self, memory: DedupState | None) -> DeliveryAction:
        """Handle the response to GLANCE, which may be arbitrarily stale, or None if there was no response.

        It suffices if the target existed and had not received the item, because a stale fence makes the target reject the
        delivery. An item is never concluded from this response.
        """
        if (
            memory is None
            or memory.standing is not TargetStatus.ALIVE
            or (memory.item is not None and memory.item >= self._item)
        ):
            return DeliveryAction.ASK
        return self.on_dedup_state(memory)

    def on_dedup_state(self, memory: DedupState) -> DeliveryAction:
        """Handle the response to ASK, which must be at least as recent as the query."""
        if memory.item == self._item:
            return self._conclude(DeliveryOutcome(memory.code, memory.answer))
        if self._cut or (memory.item is not None and memory.item > self._item):
            return self._conclude(DeliveryOutcome(LOST))
        if memory.standing is TargetStatus.DELETED or (memory.standing is TargetStatus.NEVER and not self._creates):
            return self._conclude(DeliveryOutcome(ABSENT, b"" if memory.item else memory.answer))
        self._dedup_state = memory
        return DeliveryAction.CONFIRM

    def on_confirmation(self) -> DeliveryAction:
        """Handle the confirmation that this replica is still the leader and that the item is still pending."""
        memory = self._dedup_state
        self._dedup_state = None
        assert memory is not None, "the target has reported a fence"
        if memory.standing is not TargetStatus.ALIVE:
            return DeliveryAction.CREATE
        self.fence = memory.fence
        return DeliveryAction.DELIVER

    def on_response(self, ending: DeliveryOutcome | None) -> DeliveryAction:
        """Handle the response to CREATE or DELIVER. `ending` is None unless the response concludes the item."""
        if ending is not None:
            return self._conclude(ending)
        self.fence = None
        return DeliveryAction.ASK

    def _conclude(self, ending: DeliveryOutcome) -> DeliveryAction:
        self.ending = ending
        return DeliveryAction.CONCLUDE
