"""Chooses the rates to offer, so that few measurements find both the sustained rate and the peak."""

from __future__ import annotations

from collections.abc import Sequence

from chaos.bench.rooms.generator import Step


def next_rate(rates: Sequence[int], finer_rates: Sequence[int], steps: Sequence[Step]) -> int | None:
    """Return the rate to measure after `steps`, or None at the end. Both lists of rates are in ascending order.

    The search climbs `rates` until the system is overloaded. Whenever a rate is not sustained, it first bisects the
    `finer_rates` below it, because the aftermath of a heavier overload could distort them.
    """
    offered = [step.offered_per_s for step in steps]
    low = max((step.offered_per_s for step in steps if step.sustained), default=0)
    high = min((rate for rate in offered if rate > low), default=low)
    if between := [rate for rate in finer_rates if low < rate < high]:
        return between[len(between) // 2]
    if any(step.overloaded for step in steps):
        return None
    return next((rate for rate in rates if rate not in offered), None)
