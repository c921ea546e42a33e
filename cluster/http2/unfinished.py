"""What callers have begun and not finished at a server: requests whose end has not come, and streams of events.

Callers with an account share one bound of memory. Others have a small part of everything, so that the rest stays free whatever
they leave unfinished. Only their connection and their address are known, and neither may have all of that part. Behind a proxy
all callers have one address, so those with an account are not counted by address.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from cluster.http2.untaken import Untaken

Client = tuple[str, int]
"""The address and the port of a caller: its connection."""
NO_ADDRESS: Final = ("", 0)
"""Of whoever comes over a socket of this machine that has none."""

MIB: Final = 1024 * 1024


class Shares:
    """How much of one thing callers without an account have: over a connection, from an address, and all together."""

    def __init__(self, connection_max: int, address_max: int, all_max: int) -> None:
        self._connection_max = connection_max
        self._address_max = address_max
        self._all_max = all_max
        self._taken: Counter[Client | str] = Counter()
        self.all = 0

    def take(self, client: Client, amount: int) -> bool:
        """Take more, if there is so much for this caller."""
        taken, address = self._taken, client[0]
        if (
            taken[client] + amount > self._connection_max
            or taken[address] + amount > self._address_max
            or self.all + amount > self._all_max
        ):
            return False
        taken[client] += amount
        taken[address] += amount
        self.all += amount
        return True

    def give_back(self, client: Client, amount: int) -> None:
        """Let others have it."""
        self.all -= amount
        for name in (client, client[0]):
            self._taken[name] -= amount
            if not self._taken[name]:
                del self._taken[name]


class Unfinished:
    """For each caller `stranger` is its connection if it has no account, else None.

    bytes_max: of the unfinished input of all callers together. held_bytes: what there is. untaken: the same for answers.
    """

    def __init__(self, bytes_max: int = 256 * MIB) -> None:
        self.bytes_max = bytes_max
        self.held_bytes = 0
        self.requests = Shares(16, 256, 512)
        self.bytes = Shares(MIB // 2, 8 * MIB, 16 * MIB)
        self.untaken = Untaken()

    @property
    def is_full(self) -> bool:
        """Whether nobody may leave more unfinished."""
        return self.held_bytes > self.bytes_max

    def enter(self, stranger: Client | None) -> bool:
        """Whether there is room for one more unfinished request. If so, `leave` must follow."""
        return stranger is None or self.requests.take(stranger, 1)

    def leave(self, stranger: Client | None) -> None:
        """The request is whole, or over."""
        if stranger is not None:
            self.requests.give_back(stranger, 1)

    def hold(self, stranger: Client | None, size: int) -> bool:
        """Whether there is room for so many bytes more. If so, `release` must follow."""
        if self.is_full or (stranger is not None and not self.bytes.take(stranger, size)):
            return False
        self.held_bytes += size
        return True

    def release(self, stranger: Client | None, size: int) -> None:
        """They are not held any more."""
        self.held_bytes -= size
        if stranger is not None:
            self.bytes.give_back(stranger, size)
