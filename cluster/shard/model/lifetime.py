"""The replicated state from which a document's expiry follows, if its class declares `delete_after`."""

from __future__ import annotations

from msgspec import Struct


class Lifetime(Struct, frozen=True, array_like=True, gc=False):
    """How long a document may stay idle, and since when it has been.

    period_ms: the `delete_after` of its code, repeated here so that a checkpoint can be indexed without the code.
    used_ms: when the period last started, in Unix milliseconds. After a read, it is in the future, and so covers later reads.
    watched: whether the last leader to report on the document's viewers had any. If so, the document cannot expire.
    """

    period_ms: int
    used_ms: int
    watched: bool = False

    @property
    def ends_ms(self) -> int:
        """When the period ends."""
        return self.used_ms + self.period_ms

    @property
    def read_lead_ms(self) -> int:
        """How long after a read the period restarts. Any number of reads thus cost at most ten commands per period."""
        return self.period_ms // 10


def first_due_ms(alarm_ms: int | None, lifetime: Lifetime | None) -> int | None:
    """Return when a leader must next examine a document: at its next alarm, or at the end of its period."""
    if lifetime is None:
        return alarm_ms
    return lifetime.ends_ms if alarm_ms is None else min(alarm_ms, lifetime.ends_ms)
