"""The session in which a gateway numbers its writes without an idempotency key, so that it can retry them safely.

`cluster.foundation.session.table` is the documents' side. All principals share the session, and each number belongs to one
call, so nobody receives another's reply. Numbers follow cluster time. Those of a new gateway are therefore above the numbers of
the sessions that documents have evicted.

A write acknowledges the numbers below the oldest open write to its own document. A stuck call thus costs other documents
nothing, and a document retains only the replies that were in flight with its last write.

Invariant: a number is acknowledged only after its call has ended, or is too old to be retried.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable

from cluster.foundation.session.forgotten_keys import GATEWAY_KEPT_MS
from cluster.foundation.session.identity import GATEWAY_KEY_RANDOM_BYTES, GATEWAY_SESSION_BYTES, NUMBERS_PER_MS, gateway_key
from cluster.foundation.session.operations import COMMAND_KINDS, Operation

_Document = tuple[str, str]


class GatewaySession:
    """The numbering of one gateway's writes without a key. It performs no I/O.

    entropy: returns so many random bytes.
    is_supported: returns whether the cluster's log version has the sessions of gateways. Until then, writes get random keys.
    """

    def __init__(self, entropy: Callable[[int], bytes], is_supported: Callable[[], bool]) -> None:
        self._entropy = entropy
        self._is_supported = is_supported
        self.id = entropy(GATEWAY_SESSION_BYTES)
        self._last = 0
        self._open: defaultdict[_Document, list[int]] = defaultdict(list)
        """The numbers of the writes that may be sent again, in ascending order."""
        self._expiry_ms = 0
        self._expiring = 0
        """The numbers up to this one are released at `_expiry_ms`."""

    def stamp(self, operations: list[Operation], now_ms: int) -> None:
        """Give each write without a key or number what it needs to be deduplicated. `now_ms` is cluster time."""
        writes = [each for each in operations if not each.session and each.kind in COMMAND_KINDS]
        if not writes:
            return
        if not self._is_supported():
            for write in writes:
                self._give_key(write)
            return
        if now_ms >= self._expiry_ms:
            self._expire(now_ms)

        session = self.id
        open_numbers = self._open
        number = max(self._last, now_ms * NUMBERS_PER_MS)
        for write in writes:
            number += 1
            numbers = open_numbers[write.space, write.key]
            numbers.append(number)
            write.session = session
            write.sequence = number
            write.acked_through = numbers[0] - 1
        self._last = number

    def release(self, operations: Iterable[Operation]) -> None:
        """Note that these operations will not be sent again under their numbers."""
        session = self.id
        open_numbers = self._open
        for operation in operations:
            if operation.session == session:
                document = operation.space, operation.key
                numbers = open_numbers[document]
                if operation.sequence in numbers:
                    numbers.remove(operation.sequence)
                if not numbers:
                    del open_numbers[document]

    def renumber(self, write: Operation, lowest: int = 0) -> None:
        """Have `stamp` give a write a new number, of at least `lowest`. No attempt under the old one may have run."""
        self.release([write])
        self._last = max(self._last, lowest - 1)
        write.session = b""
        write.sequence = 0
        write.acked_through = 0

    def replace_with_key(self, write: Operation) -> None:
        """Give a write a key in place of its number, under which no attempt may have run."""
        self.renumber(write)
        self._give_key(write)

    def _give_key(self, write: Operation) -> None:
        write.session = gateway_key(self._entropy(GATEWAY_KEY_RANDOM_BYTES))

    def _expire(self, now_ms: int) -> None:
        """Release the numbers that are too old to be retried, because a caller can vanish between two attempts."""
        for document, numbers in list(self._open.items()):
            numbers[:] = [number for number in numbers if number > self._expiring]
            if not numbers:
                del self._open[document]
        self._expiring = self._last
        self._expiry_ms = now_ms + GATEWAY_KEPT_MS
