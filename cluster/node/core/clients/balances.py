"""Leases steps for this node from the prepaid balances of spaces.

Each space with a balance has an account: a document that grants steps to nodes. A node renews its lease when it has used half
of the last grant. Commands continue in the meantime, so they never wait for an account.

Both sides exchange cumulative totals: the steps that the node has used since it started, and the steps that it may use.
Requests may therefore be retried, and responses may be late or duplicated. If a node crashes, its unused steps are lost and its
debt is written off. Each is at most `LEASE_STEPS` plus the amount in flight.
"""

from __future__ import annotations

import math
from typing import Final

import msgspec

from cluster.foundation.access import CLUSTER_AUTHORITY
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.shard.model.usage import ACCOUNTS, Usage

RETRY_MS: Final = 100.0
NEW_DAY_MS: Final = 60_000.0
"""The maximum delay before an exhausted space picks up a new day's quota."""

_decode_drawn = msgspec.json.Decoder(tuple[int, int]).decode


class Balances:
    """A background task that renews this node's leases on the spaces' prepaid balances.

    A lease is a number of steps that the node may spend for one space.
    """

    def __init__(self, context: CoreContext, usage: Usage, streams: Streams) -> None:
        self._usage = usage
        self._principal = f"{context.node}@{CLUSTER_AUTHORITY}"
        self._who = {"node": context.liveness.store_id.hex(), "process": context.liveness.generation}
        self._streams = streams
        self._number = 0
        """The number of the internal stream that carries requests to accounts."""
        self._last = 0
        self._asked: dict[int, tuple[str, int, int]] = {}
        """For each request in flight: the space, and its paid total and daily quota as known when the request was sent."""
        self._again: dict[str, float] = {}
        """For each space, when to retry after its account failed to respond or granted nothing."""
        self.deadline_ms = math.inf

    @property
    def busy(self) -> bool:
        """Whether any lease needs renewal."""
        return bool(self._usage.wanting)

    def tick(self, now_ms: float) -> None:
        """Send a request for every lease that needs renewal or is due for a retry."""
        if not self.busy and now_ms < self.deadline_ms:
            return
        wanting = self._usage.wanting
        self._usage.wanting = {}
        if now_ms >= self.deadline_ms:
            wanting |= dict.fromkeys([space for space, at_ms in self._again.items() if at_ms <= now_ms])
            self._again = {space: at_ms for space, at_ms in self._again.items() if at_ms > now_ms}
            self.deadline_ms = min(self._again.values(), default=math.inf)
        if not self._number:
            self._number = self._streams.open(self._handle_replies)
        self._streams.submit(self._number, [self._question(space) for space in wanting], now_ms)

    def _question(self, space: str) -> Operation:
        lease = self._usage.leases[space]
        lease.asked = True
        self._last += 1
        self._asked[self._last] = (space, lease.paid, lease.daily)
        amounts = {"used": lease.used, "paid": lease.paid, "daily": lease.daily, "wanted": self._usage.lease_steps}
        payload = msgspec.json.encode(self._who | amounts)
        return Operation(self._last, Kind.SEND.value, ACCOUNTS, space, self._principal, "draw", payload)

    def _handle_replies(self, _: int, events: list[Reply | Delta], now_ms: float) -> None:
        """Handle responses from accounts."""
        for reply in events:
            assert isinstance(reply, Reply), "this stream has no watches"
            self._handle_reply(reply, now_ms)

    def _handle_reply(self, reply: Reply, now_ms: float) -> None:
        space, paid, daily = self._asked.pop(reply.id)
        if reply.failure is not None:
            self._ask_again(space, now_ms + RETRY_MS)
            return

        lease = self._usage.leases[space]
        granted, left = _decode_drawn(reply.payload)
        more = granted > lease.granted
        lease.asked = False
        lease.last = max(0, granted - max(lease.granted, lease.used))
        lease.granted = max(lease.granted, granted)
        lease.empty_at = paid if left <= 0 and daily == lease.daily else -1  # the account may not have seen a newer quota

        if left <= 0 and lease.daily:
            self._ask_again(space, now_ms + NEW_DAY_MS)
        if lease.wanting and more:
            self._usage.wanting[space] = None
        elif lease.wanting:  # back off, because retrying an empty grant immediately would spin
            lease.asked = True
            self._ask_again(space, now_ms + RETRY_MS)

    def _ask_again(self, space: str, at_ms: float) -> None:
        self._again[space] = at_ms
        self.deadline_ms = min(self.deadline_ms, at_ms)
