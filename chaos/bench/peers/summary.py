"""Summarizes the rounds of `moot bench peers` as medians, ranges and latency ratios."""

from __future__ import annotations

import statistics
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass
from typing import Any, Final

from chaos.bench.peers.load import CLICKS, Load

RATIOS: Final = (("moot3-grpc", "etcd"), ("moot1-session", "workerd"))
"""The pairs of systems to compare. Each pair has the same durability."""
COLUMNS: Final = {"per_s": 0, "p50_ms": 2, "p99_ms": 1, "cpu_us": 0}
"""The metrics in a row, and the number of decimals shown for each."""
UNITS: Final = {"per_s": "calls/s", "p50_ms": "p50 ms"}
LATENCY: Final = ("1", CLICKS)
"""Levels with one request in flight."""
HEADS: Final = ("calls", "in flight", "way", "kept", ">calls/s", ">p50 ms", ">p99 ms", ">CPU us each")


@dataclass(frozen=True, slots=True)
class Measurement:
    """One measurement of one system at one load level in one round. `calls` names the workload, `add` or `order`."""

    calls: str
    level: str
    way: str
    turn: int
    load: Load


def spread(values: Iterable[float]) -> dict[str, float]:
    """The median, the lowest and the highest value."""
    found = sorted(values)
    return {"median": statistics.median(found), "min": found[0], "max": found[-1]}


def rows(measured: Iterable[Measurement]) -> list[dict[str, Any]]:
    """Return one row per workload, level and `Way`, in the order of the first round."""
    grouped: dict[tuple[str, str, str], list[dict[str, float]]] = {}
    for one in measured:
        grouped.setdefault((one.calls, one.level, one.way), []).append(asdict(one.load))
    return [
        {"calls": calls, "level": level, "way": way, **{name: spread(load[name] for load in loads) for name in COLUMNS}}
        for (calls, level, way), loads in grouped.items()
    ]


def ratios(measured: Iterable[Measurement]) -> list[dict[str, Any]]:
    """Return the p50 latency ratio of each pair in RATIOS, computed per round."""
    p50_ms = {(one.calls, one.level, one.way, one.turn): one.load.p50_ms for one in measured}
    found: dict[tuple[str, str, str, str], list[float]] = {}
    for calls, level, way, turn in p50_ms:
        for ours, theirs in RATIOS:
            if way == ours and (calls, level, theirs, turn) in p50_ms:
                ratio = p50_ms[calls, level, way, turn] / p50_ms[calls, level, theirs, turn]
                found.setdefault((calls, level, ours, theirs), []).append(ratio)
    return [
        {"calls": calls, "level": level, "way": ours, "to": theirs, "p50": spread(each)}
        for (calls, level, ours, theirs), each in found.items()
    ]


def cells(found: Mapping[str, Any]) -> Iterator[tuple[str, ...]]:
    """Yield the table's rows; see HEADS. A system that was not measured gets a row with the reason."""
    for row in found["rows"]:
        figures = (spread_text(row[name], decimals) for name, decimals in COLUMNS.items())
        yield row["calls"], row["level"], row["way"], found["systems"][row["way"]]["kept"], *figures
    for name, why in (found["missing"] | found["failed"]).items():
        yield "", "", name, f"not measured: {why}", *("" for _ in COLUMNS)


def sentences(found: Mapping[str, Any]) -> Iterator[str]:
    """Describe each ratio in a sentence."""
    for each in found["ratios"]:
        ratio = spread_text(each["p50"], 2)
        yield f"{each['calls']}, {each['level']}: {each['way']} takes {ratio} times as long as {each['to']}"


def markdown(found: Mapping[str, Any]) -> str:
    """Format a compact Markdown table with one row per `Way`, followed by the ratios.

    It shows the median latency for levels with one request in flight, and the throughput otherwise. The CPU time refers to the
    first level.
    """
    by_place = {(row["calls"], row["level"], row["way"]): row for row in found["rows"]}
    places = list(dict.fromkeys((calls, level) for calls, level, _ in by_place))
    figures = {place: "p50_ms" if place[1] in LATENCY else "per_s" for place in places}

    def cell(place: tuple[str, str], way: str, figure: str) -> str:
        row = by_place.get((*place, way))
        return spread_text(row[figure], COLUMNS[figure]) if row else ""

    heads = [f"{calls}, {level}: {UNITS[figure]}" for (calls, level), figure in figures.items()]
    lines = [["", "kept", *heads, "CPU us"], ["---", "---", *("---:" for _ in heads), "---:"]]
    for way in dict.fromkeys(way for _, _, way in by_place):
        texts = (cell(place, way, figure) for place, figure in figures.items())
        lines.append([way, found["systems"][way]["kept"], *texts, cell(places[0], way, "cpu_us")])
    for way, why in (found["missing"] | found["failed"]).items():
        lines.append([way, f"not measured: {why}", *("" for _ in heads), ""])
    return "\n".join([*(f"| {' | '.join(line)} |" for line in lines), "", *(f"- {each}" for each in sentences(found))])


def spread_text(found: Mapping[str, float], decimals: int) -> str:
    """Format a result of `spread` as its median, followed by its range."""
    median, low, high = (f"{found[name]:,.{decimals}f}" for name in ("median", "min", "max"))
    return median if low == high else f"{median} ({low} to {high})"
