"""Checks cron alarms against the documented rule for gaps and overlaps. The expected firings are listed, not computed."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

from chaos.checkers.violation import Violation

NIGHTS: Final[dict[datetime, tuple[tuple[str, ...], ...]]] = {
    datetime(2025, 10, 26, tzinfo=UTC): (("daily 02:30 CEST", "hourly 02:30 CEST"), (), ("hourly 02:30 CET",)),
    datetime(2026, 3, 29, tzinfo=UTC): (("hourly 01:30 CET",), ("daily 03:00 CEST",), ("hourly 03:30 CEST",)),
}
"""The firings at the end of each half hour, starting one hour before a transition in Berlin."""


def has_fired(night: datetime, half_hours: int, rung: list[str]) -> bool:
    """Return whether all firings of a night's first half hours have happened. Raises Violation if any other has."""
    expected = {firing for firings in NIGHTS[night][:half_hours] for firing in firings}
    if len(expected.intersection(rung)) < len(rung):
        raise Violation("local time", f"on {night.date()}, {rung} fired instead of {sorted(expected)}")
    return len(rung) == len(expected)
