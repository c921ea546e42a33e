"""Dissemination: updates are piggybacked on every packet until they reach their transmit limit.

Each class of update has a reserved share of every packet. Otherwise, in a cluster of a thousand nodes, membership updates would
fill all packets and starve the routing hints. Other classes may use the unused part of a share.
"""

from __future__ import annotations

import enum
from typing import Final

from cluster.errors import TooLarge
from cluster.gossip.messages import MESSAGES_MAX, Hints, Load, MetadataUpdate, StateUpdate, encode_message
from cluster.ids import NodeId


class UpdateClass(enum.IntEnum):
    """The class of a gossip update. Each class has a reserved share of the space in a packet."""

    MEMBERSHIP = 0
    HINTS = 1
    LOAD = 2


RESERVED_BYTES: Final = {UpdateClass.MEMBERSHIP: 640, UpdateClass.HINTS: 368, UpdateClass.LOAD: 160}
"""The reserved bytes per class in a datagram. The largest update of a class fits its share, and all shares fit with a ping."""
MISSES_MAX: Final = 8
"""How many updates that do not fit are skipped in search of smaller ones when filling a packet."""


class _Queue:
    """The pending gossip updates of one class, at most one per member.

    They are grouped into tiers. Tier n holds the updates that have been sent n times, newest last.
    """

    __slots__ = ("_tiers", "tier_of")

    def __init__(self) -> None:
        self._tiers: list[dict[NodeId, bytes]] = [{}]
        self.tier_of: dict[NodeId, int] = {}

    def __len__(self) -> int:
        return len(self.tier_of)

    def put(self, node: NodeId, encoded: bytes) -> None:
        self.drop(node)
        self._tiers[0][node] = encoded
        self.tier_of[node] = 0

    def drop(self, node: NodeId) -> None:
        tier = self.tier_of.pop(node, None)
        if tier is not None:
            del self._tiers[tier][node]

    def take(self, room: int, count_max: int, transmits_max: int, taken: dict[NodeId, bytes]) -> int:
        """Add the updates that fit to `taken`, least often sent first and then newest first. Returns the bytes added."""
        added = 0
        misses = 0
        chosen: list[tuple[NodeId, int]] = []
        for tier, updates in enumerate(self._tiers):
            for node in reversed(updates):
                if misses > MISSES_MAX or len(taken) >= count_max:
                    break
                if node in taken:
                    continue
                size = len(updates[node])
                if added + size > room:
                    misses += 1
                    continue
                added += size
                taken[node] = updates[node]
                chosen.append((node, tier))

        for node, tier in reversed(chosen):  # reversed, so that the newest stays last in its next tier
            encoded = self._tiers[tier].pop(node)
            if tier + 1 >= transmits_max:
                del self.tier_of[node]
                continue
            if tier + 1 == len(self._tiers):
                self._tiers.append({})
            self._tiers[tier + 1][node] = encoded
            self.tier_of[node] = tier + 1
        return added


class BroadcastQueue:
    """The queue of gossip updates to piggyback on outgoing packets.

    A new update replaces a queued one of the same class about the same member.

    Invariants: each class holds at most one update per member. An update is sent at most `transmits_max` times, and is never
    larger than the share of a packet that is reserved for its class.
    """

    __slots__ = ("_queues", "_subjects")

    def __init__(self) -> None:
        self._queues = {update_class: _Queue() for update_class in UpdateClass}
        self._subjects = [queue.tier_of for queue in self._queues.values()]
        """The members with queued updates, per class.

        This speeds up the check for an empty queue, which runs for every packet.
        """

    def __len__(self) -> int:
        return sum(map(len, self._subjects))

    def waiting(self, update_class: UpdateClass) -> int:
        return len(self._queues[update_class])

    def put(self, update: StateUpdate | MetadataUpdate) -> None:
        """Queue an update. Raises TooLarge if it exceeds the share of its class."""
        update_class = _class_of(update)
        encoded = encode_message(update)
        if len(encoded) > RESERVED_BYTES[update_class]:
            raise TooLarge(
                f"a {update_class.name} gossip update must be at most {RESERVED_BYTES[update_class]} bytes, not {len(encoded)}"
            )
        self._queues[update_class].put(update.node, encoded)

    def drop(self, node: NodeId) -> None:
        for queue in self._queues.values():
            queue.drop(node)

    def take(self, bytes_max: int, transmits_max: int, without: NodeId | None = None) -> list[bytes]:
        """Return encoded updates for one packet: first each class within its share, then whatever else fits in `bytes_max`.

        The newest updates come first, because old ones are often stale, and sending a backlog in arrival order makes members
        flap.

        without: a member whose state is already in the packet.
        """
        if not any(self._subjects):
            return []

        count_max = MESSAGES_MAX - 2  # a packet carries up to two messages of its own in addition to the updates
        taken: list[bytes] = []
        chosen: dict[UpdateClass, dict[NodeId, bytes]] = {update_class: {} for update_class in UpdateClass}
        if without is not None:
            chosen[UpdateClass.MEMBERSHIP][without] = b""

        for update_class, share in (
            (UpdateClass.HINTS, True),
            (UpdateClass.LOAD, True),
            (UpdateClass.MEMBERSHIP, False),
            (UpdateClass.HINTS, False),
            (UpdateClass.LOAD, False),
        ):
            queue = self._queues[update_class]
            if queue:
                room = min(bytes_max, RESERVED_BYTES[update_class]) if share else bytes_max
                before = len(chosen[update_class])
                bytes_max -= queue.take(room, count_max - len(taken) + before, transmits_max, chosen[update_class])
                taken += [*chosen[update_class].values()][before:]
        return taken


def _class_of(update: StateUpdate | MetadataUpdate) -> UpdateClass:
    if isinstance(update, Hints):
        return UpdateClass.HINTS
    return UpdateClass.LOAD if isinstance(update, Load) else UpdateClass.MEMBERSHIP
