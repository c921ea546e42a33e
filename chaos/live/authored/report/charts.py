"""Draws the throughput and latency charts of a run."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from typing import Final
from xml.etree.ElementTree import Element

from chaos.live.authored.record import LiveCall
from chaos.live.authored.report.bars import beside, placed, plot
from chaos.live.authored.report.elements import make
from chaos.live.authored.report.stats import ANSWERED, ENDS, REFUSED, end_of, longest_pause, rates
from cluster.chaos.actor import DONE
from cluster.foundation.humanize import counted, duration

HEIGHT: Final = 80
PARTS_MAX: Final = 240
"""The maximum number of buckets in the throughput chart. A bucket spans at least one second."""
SHORTEST_MS: Final = 0.1
"""The lowest latency plotted. Times are rounded to milliseconds, so a latency can be zero."""


def rate_chart(calls: Sequence[LiveCall], length: float) -> Element:
    """Draw the responses per second, and mark the longest gap between responses."""
    part_s = max(1, math.ceil(length / PARTS_MAX))
    answered = [call for call in calls if end_of(call) in ANSWERED]
    done = rates([call for call in answered if end_of(call) == DONE], part_s)
    both = rates(answered, part_s)
    highest = max(both, default=1)

    def shape(kind: str, heights: Sequence[float]) -> Element:
        steps = "".join(f"V{HEIGHT * (1 - 0.95 * height / highest):.1f}h{part_s}" for height in heights)
        return make("path", {"class": kind, "d": f"M0 {HEIGHT}{steps}V{HEIGHT}z"})

    place = plot(length, HEIGHT, [shape(REFUSED, both), shape(DONE, done)])
    if pause := longest_pause(calls):
        side = "pause late" if pause.began_s > length / 2 else "pause"
        label = f"no response for {duration(pause.lasted_s * 1000)}"
        place.append(make("span", {"class": side, "style": placed(*pause)}, make("b", {}, label)))
    return beside("responses per second", f"up to {highest:,.0f}", place, "chart")


def latency_chart(calls: Sequence[LiveCall], length: float) -> Element:
    """Draw a scatter plot of each message's latency against its send time, on a logarithmic scale."""
    took = [math.log10(max((call.ended_s - call.began_s) * 1000, SHORTEST_MS)) for call in calls]
    lowest, highest = min(took) - 0.1, max(took) + 0.1

    def y(power: float) -> float:
        return HEIGHT * (highest - power) / (highest - lowest)

    dots: dict[str, list[str]] = defaultdict(list)
    for call, power in zip(calls, took, strict=True):
        dots[end_of(call)].append(f"M{call.began_s:.3f} {y(power):.1f}h0")
    powers = range(math.ceil(lowest), math.ceil(highest), 1 if highest - lowest < 3 else 2)
    shapes = [make("path", {"class": "grid", "d": "".join(f"M0 {y(power):.1f}H{length:.3f}" for power in powers)})]
    shapes += [make("path", {"class": f"dots {end}", "d": "".join(dots[end])}) for end in ENDS if end in dots]
    place = plot(length, HEIGHT, shapes)
    for power in powers:
        label = f"{10 ** (power - 3)} s" if power >= 3 else f"{10**power} ms"
        place.append(make("em", {"style": f"top: max(14px, {y(power) / HEIGHT:.1%})"}, label))
    return beside("latency", counted(len(calls), "message"), place, "chart")
