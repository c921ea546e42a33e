"""A running sum over the effects of applied entries, which lets a leader compare its followers with little traffic.

    E(i) = H(i, chains of the documents that entry i changed, in order)        S(i) = S(i - 1) + E(i)  modulo 2^64

A chain covers its document's entire history. E(i) therefore reveals any earlier divergence in the documents of entry i, and a
missed divergence is detected when the document next changes. An entry that changed nothing because its document is frozen also
counts, without a chain. Otherwise a document that is frozen on only one replica would never be detected.

Replicas compare the sum over a range, S(b) - S(a), so they need not start at the same entry. After a restart, replay skips the
entries that the checkpoints already include. Their chains are unknown, so the digest restarts after them.

The chain of a busy document is not known yet, so its entry and all later ones are held back until its run ends.

Invariant: no E(i) is missing between `origin` and the last entry. Equal sums therefore imply equal chains, with an error
probability of 2^-64.
"""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import blake2b

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import LogIndex, Name

SUMS_KEPT = 4096
"""The number of recent entries over which ranges can be compared. Up to twice as many sums are stored."""

_MODULUS_MASK = (1 << 64) - 1

_NO_SUMS = [0]
"""Shared by all replicas that have not applied any change yet. It is never modified."""


@dataclass(slots=True)
class _Held:
    """An entry that is not in the sums yet.

    chains: by document, in order. A chain is empty if the entry did not change the document, and None while it is busy.
    counts: whether the entry has had an effect.
    """

    chains: dict[Name, bytes | None]
    counts: bool


class AppliedDigest:
    """One replica's running hash sums over its applied entries, which the leader compares across replicas to detect divergence.

    origin: the sums cover only the entries after this index.
    reported: the latest entry whose sum has been sent to the leader.
    """

    __slots__ = ("_first", "_held", "_sums", "origin", "reported")

    def __init__(self, origin: LogIndex) -> None:
        self.restart(origin)

    def restart(self, origin: LogIndex) -> None:
        """Restart the sums after `origin`, because the effects of the individual entries up to it are unknown."""
        self.origin = origin
        self.reported = origin
        self._first = origin
        self._sums = _NO_SUMS
        self._held: dict[LogIndex, _Held] = NO_ENTRIES

    def begin_behind(self, start: LogIndex) -> bool:
        """Rebase the sums to start after `start`, or after the oldest stored sum if that is later.

        Return whether they changed.
        """
        start = max(start, self._first)
        if not self.origin < start < self.index:
            return False
        before, *later = self._sums[start - self._first :]
        self._sums = [0, *(difference(each, before) for each in later)]
        self._first = start
        self.origin = start
        self.reported = start
        return True

    def retell(self) -> bool:
        """Mark all sums as unsent, because the leader may have missed them. Return whether there is anything to resend."""
        self.reported = self.origin
        return self.reported != self.index

    @property
    def first(self) -> LogIndex:
        """The first entry from which ranges can be compared."""
        return self._first

    @property
    def index(self) -> LogIndex:
        """The last entry that changed a document."""
        return LogIndex(self._first + len(self._sums) - 1)

    @property
    def total(self) -> int:
        """The sum through `index`, which is also the sum through any later entries that changed nothing."""
        return self._sums[-1]

    def add(self, index: LogIndex, chains: bytes) -> None:
        """Add entry `index`, after which its documents have these chains. Skipped indexes count as having changed nothing."""
        if self._held:
            self._held[index] = _Held({("", ""): chains}, counts=True)
        else:
            self._sum(index, chains)

    def hold(self, index: LogIndex, chains: dict[Name, bytes | None], *, counts: bool) -> None:
        """Like `add`, for an entry with busy documents. See `_Held`."""
        self._held = self._held or {}
        self._held[index] = _Held(chains, counts)

    def fill(self, index: LogIndex, document: Name, chain: bytes, *, counts: bool) -> None:
        """Supply the chain of a document that was busy, unless the sums have restarted since."""
        if (held := self._held.get(index)) is None:
            return
        held.chains[document] = chain
        held.counts |= counts
        for each, held in list(self._held.items()):
            if None in held.chains.values():
                return
            del self._held[each]
            if held.counts:
                self._sum(each, b"".join(filter(None, held.chains.values())))

    def _sum(self, index: LogIndex, chains: bytes) -> None:
        if self._sums is _NO_SUMS:
            self._sums = [0]

        sums = self._sums
        last = sums[-1]
        missing = index - self._first - len(sums)
        assert missing >= 0, "entries are applied in order"
        if missing > SUMS_KEPT:
            sums[:] = [last]
            self._first = LogIndex(index - 1)
        elif missing:
            sums.extend([last] * missing)

        effect = int.from_bytes(blake2b(index.to_bytes(8, "big") + chains, digest_size=8).digest(), "big")
        sums.append((last + effect) & _MODULUS_MASK)

        if len(sums) >= 2 * SUMS_KEPT:
            del sums[:SUMS_KEPT]
            self._first = LogIndex(self._first + SUMS_KEPT)

    def through(self, index: LogIndex) -> int | None:
        """Return the sum through `index`, or None if it is no longer stored.

        `index` must not exceed `ShardReplica.finished`, because later entries count as having changed nothing.
        """
        offset = index - self._first
        if offset < 0:
            return None
        return self._sums[min(offset, len(self._sums) - 1)]


def difference(later: int, earlier: int) -> int:
    """Return the sum over a range, given the sums at its two ends."""
    return (later - earlier) & _MODULUS_MASK
