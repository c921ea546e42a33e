"""Draws one row of the timeline: a label, and a plot with a bar for each time interval.

A plot is an SVG whose horizontal unit is one second, stretched to the page width. Text is positioned with `--at` and `--for`,
also in seconds. All bars of one kind form a single path, because a page with 20,000 elements is slow.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final
from xml.etree.ElementTree import Element

from chaos.live.authored.report.elements import make
from chaos.live.authored.report.stats import FAILED, REFUSED
from cluster.chaos.actor import DONE, UNKNOWN

HEIGHT: Final = 16
"""The height of one lane, in SVG units."""
KINDS: Final = {
    "hit": (1, 15),
    "lead": (5, 11),
    "fault": (3, 13),
    REFUSED: (8, 13),
    DONE: (3, 13),
    FAILED: (3, 13),
    UNKNOWN: (1, 15),
    "broken": (1, 15),
}
"""The top and bottom of each kind of bar, so that kinds differ by more than colour. Later kinds are drawn on top."""


@dataclass(frozen=True, slots=True)
class Bar:
    """One time interval in the time chart of a live chaos run's report.

    kind: a key of `KINDS`, and a CSS class in static/report.css.
    description: the description, shown as a tooltip or label.
    """

    began_s: float
    ended_s: float
    kind: str
    description: str
    lane: int = 0


@dataclass(frozen=True, slots=True)
class Row:
    """One labelled row in the time chart of a live chaos run's report. Its bars are in time order, in one or more lanes.

    note: secondary text after the name.
    named: whether each bar's description is shown as a label.
    """

    name: str
    note: str
    bars: Sequence[Bar]
    named: bool = False


def drawn(row: Row, length: float) -> Element:
    """Draw a row on an axis of `length` seconds."""
    paths: dict[str, list[str]] = defaultdict(list)
    lanes: dict[int, list[Bar]] = defaultdict(list)
    for bar in row.bars:
        top, bottom = KINDS[bar.kind]
        height, width = bottom - top, bar.ended_s - bar.began_s
        paths[bar.kind].append(f"M{bar.began_s:.3f} {HEIGHT * bar.lane + top}v{height}h{width:.3f}v-{height}z")
        lanes[bar.lane].append(bar)
    shapes = [make("path", {"class": kind, "d": "".join(paths[kind])}) for kind in KINDS if kind in paths]
    place = plot(length, HEIGHT * (max(lanes, default=0) + 1), shapes)
    place.set("data-row", f"{row.name} {row.note}".strip())
    if row.named:
        place.extend([name for lane in lanes.values() for name in _names(lane, length)])
    return beside(row.name, row.note, place)


def _names(bars: Sequence[Bar], length: float) -> Iterator[Element]:
    """Label the bars of one lane. A label may extend to the next bar. The last label goes on the side with more space."""
    edges = [0.0, *(bar.began_s for bar in bars), length]
    for bar, before_s, after_s in zip(bars, edges, edges[2:], strict=False):
        middle_s = (before_s + bar.began_s) / 2  # the previous bar's label may extend to here
        late = bar is bars[-1] and bar.began_s - middle_s > length - bar.began_s
        room = placed(middle_s, bar.began_s) if late else placed(bar.began_s, after_s)
        attributes = {"class": "name late" if late else "name", "style": f"{room}; --lane: {bar.lane}"}
        yield make("span", attributes, make("b", {}, bar.description))


def placed(began_s: float, ended_s: float) -> str:
    """Return the CSS that positions an element over a time interval."""
    return f"--at: {began_s:.3f}; --for: {ended_s - began_s:.3f}"


def plot(length: float, height: int, shapes: Iterable[Element]) -> Element:
    """Wrap shapes in an SVG plot of the given height."""
    box = f"0 0 {length:.3f} {height}"
    drawing = make("svg", {"viewBox": box, "preserveAspectRatio": "none", "aria-hidden": "true"}, *shapes)
    return make("div", {"class": "plot", "style": f"--height: {height}"}, drawing)


def beside(name: str, note: str, place: Element, kind: str = "bars") -> Element:
    """Combine a label and a plot into a row."""
    return make("div", {"class": f"row {kind}"}, make("span", {"class": "who"}, name, " ", make("small", {}, note)), place)
