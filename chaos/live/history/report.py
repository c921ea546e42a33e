"""The report of a run: one self-contained HTML file, with the timeline of `moot chaos live`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final
from xml.etree.ElementTree import Element

from chaos.live.authored.record import FailedCheck, Fault, LiveCall, LiveRecord
from chaos.live.authored.report import framed, timeline_section, verdict_header
from chaos.live.authored.report.elements import make
from chaos.live.history.check import Anomaly
from chaos.live.history.nemesis import Injection
from chaos.live.history.operations import Operation, Outcome
from chaos.live.history.result import Result
from cluster import __version__
from cluster.chaos.actor import DONE, UNKNOWN
from cluster.errors import OutcomeUnknown

TITLE: Final = "moot chaos history"
LOOKS: Final = {"passed": "good", "failed": "bad", "inconclusive": "warn"}
ANOMALIES_MAX: Final = 3
"""The number of anomalies shown in detail. The timeline marks all of them."""


def page(result: Result) -> str:
    """Render the report as HTML."""
    verdict, reason = result.verdict.capitalize(), result.reason
    facts = [f"{TITLE} · Moot {__version__}", *result.facts()]
    parts = [
        verdict_header(LOOKS[result.verdict], verdict, f"{reason[0].upper()}{reason[1:]}.", facts),
        timeline_section(_as_live_record(result)),
        *map(_anomaly, result.checked.anomalies[:ANOMALIES_MAX]),
        _faults(result.recording.injections),
    ]
    return framed(f"{verdict} · {TITLE}", parts)


def _as_live_record(result: Result) -> LiveRecord:
    """Convert a result to the input of the timeline. There are no rows of leaders, because the lists span many shards."""
    recording = result.recording
    seen = {(each.key, element) for each in recording.history for element in each.seen}
    stuck = [each.stuck for each in result.checked.anomalies]
    return LiveRecord(
        test=TITLE,
        version=__version__,
        seed=0,
        seconds=0,
        began="",
        schedule="",
        nodes=[],
        leads=[],
        positions=0,
        actors=[f"client {number}: {name}" for number, name in enumerate(recording.clients)],
        calls=[_call(each, applied=(each.key, each.element) in seen) for each in recording.history],
        faults=[
            Fault(what=str(each), nodes=[], began_s=each.began_ns / 1e9, ended_s=each.ended_ns / 1e9)
            for each in recording.injections
        ],
        violations=[
            FailedCheck(check=f"list {each.key}", what=str(each), at_s=each.ended_ns / 1e9, position="", state=None, before=[])
            for each in stuck
        ],
    )


def _call(operation: Operation, *, applied: bool) -> LiveCall:
    is_read = operation.element is None
    # A read that timed out counts as failed, because it had no effect, but nothing rejected it.
    unanswered = operation.outcome is Outcome.UNKNOWN or operation.error == OutcomeUnknown.__name__
    return LiveCall(
        actor=operation.client,
        channel=operation.kind,
        parameters={"list": operation.key} if is_read else {"list": operation.key, "element": operation.element},
        began_s=round(operation.began_ns / 1e9, 4),
        ended_s=round(operation.ended_ns / 1e9, 4),
        outcome=UNKNOWN if unanswered else operation.error or DONE,
        applied=applied,
        answer=operation.response if is_read and operation.outcome is Outcome.OK else None,
    )


def _anomaly(anomaly: Anomaly) -> Element:
    return make(
        "section",
        {"class": "sheet"},
        make("h2", {"class": "bad"}, f"List {anomaly.stuck.key} is not linearizable"),
        make("p", {}, "The longest valid order of its operations ends with:"),
        make("pre", {}, "\n".join(map(str, anomaly.before)) or "nothing"),
        make("p", {}, "This operation is due, but does not fit:"),
        make("pre", {"class": "bad"}, str(anomaly.stuck)),
    )


def _faults(injections: Sequence[Injection]) -> Element:
    head = make("tr", {}, *(make("th", {"scope": "col"}, name) for name in ("fault", "from", "to", "evidence")))
    rows = []
    for each in injections:
        cells = (str(each), f"{each.began_ns / 1e9:.1f} s", f"{each.ended_ns / 1e9:.1f} s", each.evidence)
        rows.append(make("tr", {} if each.confirmed else {"class": "bad"}, *(make("td", {}, cell) for cell in cells)))
    table = make("table", {}, make("thead", {}, head), make("tbody", {}, *rows))
    return make("section", {"class": "sheet"}, make("h2", {}, "Faults"), table)
