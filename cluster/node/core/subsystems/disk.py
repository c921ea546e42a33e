"""Tracks whether this node's disk is full or stalled, and has every replica re-evaluated when that changes."""

from __future__ import annotations

from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.inbox import Inbox
from cluster.node.core.outbox import Outbox


class DiskPressure:
    """The state of the disk, as far as it restricts what replicas may do.

    no_room: why the disk cannot accept entries and snapshots, or empty.
    short_of_room: whether this node is rejecting commands because its disk is full, and so reclaims as much space as it can.
    The driver sets it.
    hangs: whether a write has been pending for over an election timeout. If so, heartbeats list none of the led groups.
    """

    def __init__(self, context: CoreContext, config: CoreConfig, inbox: Inbox, outbox: Outbox) -> None:
        self._context = context
        self._config = config
        self._inbox = inbox
        self._outbox = outbox
        self.no_room = ""
        self.short_of_room = False
        self.hangs = False

    def set_room(self, no_room: str, now_ms: float) -> None:
        """Set why the disk cannot accept entries and snapshots, or an empty string if it can. Reads and votes continue."""
        self._context.files.no_room = no_room
        if bool(no_room) != bool(self.no_room):
            self.no_room = no_room
            self._context.look_at_all(now_ms)

    def take_entries(self, size: int, now_ms: float) -> None:
        """Set how many bytes of entries to accept until the next call, while the disk is full.

        With 0, only replicas that clients are using apply entries. The others can defer those writes, because the entries are
        in the log.
        """
        before = self._inbox.entries_bytes
        self._inbox.entries_bytes = size
        if size and not before:
            self._context.look_at_all(now_ms)

    def check_stall(self, now_ms: float) -> None:
        """Update `hangs` from the age of the oldest write that is not yet durable."""
        hangs = now_ms - self._outbox.waits_since_ms(now_ms) > self._config.election_timeout_ms
        if hangs != self.hangs:
            self.hangs = hangs
            self._context.look_at_all(now_ms)
