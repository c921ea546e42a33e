"""Server-wide limits on incomplete work: partly received requests, and open event streams.

Authenticated clients share one memory limit. Unauthenticated clients get only a small quota of each resource, so they cannot
exhaust it. They can be identified only by connection and address, and no single connection or address may use the whole quota.
Authenticated clients are not limited by address, because behind a proxy all clients have the same one.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from cluster.foundation.http2.server.response_budget import ResponseBudget

Client = tuple[str, int]
"""A client's address and port, which identify its connection."""
NO_ADDRESS: Final = ("", 0)
"""The placeholder for a client on a local socket that has no address."""

MIB: Final = 1024 * 1024
CONNECTION_BYTES_MAX: Final = MIB // 2
"""The limit on the buffered input of one unauthenticated connection."""


class ClientQuota:
    """A quota on one resource for unauthenticated clients, enforced per connection, per client address and in total."""

    def __init__(self, connection_max: int, address_max: int, all_max: int) -> None:
        self._connection_max = connection_max
        self._address_max = address_max
        self._all_max = all_max
        self._taken: Counter[Client | str] = Counter()
        self.all = 0

    def take(self, client: Client, amount: int, granted: int = 0) -> bool:
        """Acquire `amount` for a client. Returns False if that would exceed a limit.

        granted: replaces the limit per connection if it is higher. The other limits still apply.
        """
        taken = self._taken
        address = client[0]
        if (
            taken[client] + amount > max(self._connection_max, granted)
            or taken[address] + amount > self._address_max
            or self.all + amount > self._all_max
        ):
            return False
        taken[client] += amount
        taken[address] += amount
        self.all += amount
        return True

    def give_back(self, client: Client, amount: int) -> None:
        """Release `amount` for a client."""
        self.all -= amount
        for name in (client, client[0]):
            self._taken[name] -= amount
            if not self._taken[name]:
                del self._taken[name]


class RequestBudget:
    """A server's budget for incomplete requests and their buffered input.

    In its methods, `stranger` is the connection of an unauthenticated client, or None for an authenticated one.

    bytes_max: the limit on the buffered input of all clients together.
    held_bytes: the input that is currently buffered.
    untaken: the corresponding budget for unread responses.
    """

    def __init__(self, bytes_max: int = 256 * MIB) -> None:
        self.bytes_max = bytes_max
        self.held_bytes = 0
        self.requests = ClientQuota(16, 256, 512)
        self.bytes = ClientQuota(CONNECTION_BYTES_MAX, 8 * MIB, 16 * MIB)
        self.untaken = ResponseBudget()

    @property
    def is_full(self) -> bool:
        """Whether the buffered input exceeds the limit."""
        return self.held_bytes > self.bytes_max

    def enter(self, stranger: Client | None) -> bool:
        """Try to admit another incomplete request. On success, the caller must call `leave` later."""
        return stranger is None or self.requests.take(stranger, 1)

    def leave(self, stranger: Client | None) -> None:
        """Release a request that is complete or has ended."""
        if stranger is not None:
            self.requests.give_back(stranger, 1)

    def hold(self, stranger: Client | None, size: int, granted: int = 0) -> bool:
        """Try to reserve `size` bytes. On success, the caller must call `release` later. granted: as for `ClientQuota.take`."""
        if self.is_full or (stranger is not None and not self.bytes.take(stranger, size, granted)):
            return False
        self.held_bytes += size
        return True

    def release(self, stranger: Client | None, size: int) -> None:
        """Release bytes that `hold` reserved."""
        self.held_bytes -= size
        if stranger is not None:
            self.bytes.give_back(stranger, size)
