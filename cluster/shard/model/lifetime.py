"""The replicated state from which a document's expiry follows, if its class declares `delete_after`."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

SETTLING_MS: Final = 3_600_000
"""A new leader restarts the periods that end within this time, because an outage may have kept their clients away.

Restarting all periods would keep documents forever if leaders change more often than their period.
"""

UNLOGGED_MS: Final = 5_000
"""A leader answers a use at once if the period began at most this long ago. Its successors extend the period by as much.

The reads of a busy document, and those that follow a write, therefore never wait.
"""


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
    def extended_ends_ms(self) -> int:
        """When the period ends under a later leader, which allows for the uses that its predecessor has not logged."""
        return self.ends_ms + UNLOGGED_MS

    @property
    def read_lead_ms(self) -> int:
        """How long after a read the period restarts. Any number of reads thus cost at most ten commands per period."""
        return self.period_ms // 10

    def ends_soon_after(self, time_ms: int) -> bool:
        """Return whether the period ends so soon that a leader which is elected at this time restarts it."""
        return self.ends_ms < time_ms + SETTLING_MS

    def survives_failover(self, time_ms: int) -> bool:
        """Return whether a later leader would keep the document for a whole period from now, without knowing of a use now."""
        return self.watched or time_ms <= self.used_ms + UNLOGGED_MS or self.ends_soon_after(time_ms)


def first_due_ms(alarm_ms: int | None, lifetime: Lifetime | None) -> int | None:
    """Return when a leader must next examine a document: at its next alarm, or at the end of its period."""
    if lifetime is None:
        return alarm_ms
    return lifetime.ends_ms if alarm_ms is None else min(alarm_ms, lifetime.ends_ms)
