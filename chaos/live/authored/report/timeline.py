"""The timeline of a run: violations, faults, leaders, latencies and each actor's messages on one time axis.

static/report.js zooms by changing `--from`, `--span` and the view box of each plot. Without JavaScript, the page shows the
whole run.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final
from xml.etree.ElementTree import Element

from chaos.authored.report import cut, short
from chaos.live.authored.record import Fault, LiveCall, LiveRecord
from chaos.live.authored.report import bars
from chaos.live.authored.report.bars import Bar, Row, drawn, placed
from chaos.live.authored.report.charts import latency_chart, rate_chart
from chaos.live.authored.report.elements import data, make
from chaos.live.authored.report.stats import end_of
from cluster.chaos.actor import DONE, UNKNOWN, Call

LANES_MAX: Final = 4
ROOM: Final = 1 / 5
"""The fraction of the axis reserved for a fault's label, if there are enough lanes."""
DESCRIPTION_CHARACTERS: Final = 300


def timeline(record: LiveRecord) -> list[Element]:
    """Build the rows, and the bar descriptions for the script."""
    length = max([record.seconds, *(call.ended_s for call in record.calls), 1.0])  # responses can arrive after the end
    cluster = [*_broken(record), *_faults(record.faults, length), *_nodes(record, length), *_handlers(record)]
    actors = [*_actors(record)]
    ticks = make("div", {"class": "plot ticks", "style": f"--height: {bars.HEIGHT}"})
    rows = make(
        "div",
        {"class": "rows", "data-seconds": f"{length:.3f}", "style": f"--from: 0; --span: {length:.3f}"},
        _across(record, length),
        bars.beside("seconds", "", ticks, "axis"),
        *(drawn(row, length) for row in cluster),
        *(chart(record.calls, length) for chart in (rate_chart, latency_chart) if record.calls),
        *(drawn(row, length) for row in actors),
    )
    return [
        rows,
        data("details", [[(bar.began_s, bar.ended_s, bar.description) for bar in row.bars] for row in (*cluster, *actors)]),
    ]


def _across(record: LiveRecord, length: float) -> Element:
    """Build the overlay that spans all rows: faults as bands, and violations as lines."""
    spans = [("fault", placed(fault.began_s, _end_of(fault, length))) for fault in record.faults]
    spans += [("broken", placed(broken.at_s, broken.at_s)) for broken in record.violations if broken.at_s is not None]
    return make(
        "div", {"class": "across", "aria-hidden": "true"}, *(make("i", {"class": kind, "style": at}) for kind, at in spans)
    )


def _end_of(fault: Fault, length: float) -> float:
    return length if fault.ended_s is None else fault.ended_s


def _broken(record: LiveRecord) -> Iterator[Row]:
    """Yield the row of violations whose time is known."""
    times = [(broken.at_s, f"✕ {broken.position} {broken.check}") for broken in record.violations if broken.at_s is not None]
    if times:
        yield Row("violations", "", [Bar(at_s, at_s, "broken", description) for at_s, description in sorted(times)], named=True)


def _faults(faults: Sequence[Fault], length: float) -> Iterator[Row]:
    """Yield the row of faults, spread over several lanes so that their labels fit."""
    found: list[Bar] = []
    free_s = [0.0] * LANES_MAX
    """The time from which each lane is free."""
    for fault in sorted(faults, key=lambda fault: fault.began_s):
        lane = next((lane for lane in range(LANES_MAX) if free_s[lane] <= fault.began_s), free_s.index(min(free_s)))
        found.append(Bar(fault.began_s, _end_of(fault, length), "fault", fault.what, lane))
        free_s[lane] = max(found[-1].ended_s, fault.began_s + length * ROOM)
    if found:
        yield Row("faults", "", found, named=True)


def _nodes(record: LiveRecord, length: float) -> Iterator[Row]:
    """Yield one row per node, with its leadership periods and the faults that affected it."""
    found: dict[str, list[Bar]] = defaultdict(list)
    for fault in record.faults:
        for node in fault.nodes:
            found[node].append(Bar(fault.began_s, _end_of(fault, length), "hit", fault.what))
    ends = [*(lead.began_s for lead in record.leads[1:]), length]
    for lead, ended_s in zip(record.leads, ends, strict=False):
        found[lead.node].append(Bar(lead.began_s, ended_s, "lead", f"{lead.node} leads in term {lead.term}"))
    for node in record.nodes:
        yield Row(node, "leads", sorted(found[node], key=lambda bar: bar.began_s))


def _handlers(record: LiveRecord) -> Iterator[Row]:
    """Yield the row of the document's alarm and answer handlers."""
    if record.ran:
        found = [Bar(each.at_s, each.at_s, DONE, cut(each.what, DESCRIPTION_CHARACTERS)) for each in record.ran]
        yield Row("document", f"{len(found):,}", found)


def _actors(record: LiveRecord) -> Iterator[Row]:
    """Yield one row per actor, with its messages."""
    sent: list[list[Bar]] = [[] for _ in record.actors]
    for call in sorted(record.calls, key=lambda call: call.began_s):
        sent[call.actor].append(Bar(call.began_s, call.ended_s, end_of(call), _describe(call, record.actors[call.actor])))
    for who, found in zip(record.actors, sent, strict=True):
        yield Row(who, f"{len(found):,}", found)


def _describe(call: LiveCall, who: str) -> str:
    """Describe a message in one line."""
    description = str(Call(who, call.channel, call.parameters, outcome=call.outcome))
    if call.outcome == UNKNOWN:
        description += f", but it {'took effect' if call.applied else 'had no effect'}"
    if call.answer is not None:
        description += f" {short(call.answer)}"
    return cut(description, DESCRIPTION_CHARACTERS)
