"""The report of a live run: one self-contained HTML file that can be attached to a ticket.

It starts with the verdict and any violations, followed by the timeline and the command that repeats the run.

    stats.py     computes message outcomes, response rates and the longest unavailability
    timeline.py  shows faults, leaders, latencies and each actor's messages on one time axis
    bars.py      draws the rows of the timeline
    charts.py    draws the throughput and latency charts
    elements.py  builds the HTML and escapes all text
    static/      the stylesheet and script; the colours match `moot dashboard`
"""

from __future__ import annotations

import base64
import hashlib
import math
import shlex
from collections import Counter, defaultdict
from collections.abc import Sequence
from importlib import resources
from typing import Final
from urllib.parse import quote
from xml.etree.ElementTree import Element

from chaos.authored.report import cut, legible
from chaos.live.authored.record import FailedCheck, LiveRecord
from chaos.live.authored.report.elements import document, make
from chaos.live.authored.report.stats import ANSWERED, ENDS, end_of, longest_pause
from chaos.live.authored.report.timeline import timeline
from cluster.chaos.actor import DONE, UNKNOWN
from cluster.foundation.humanize import counted, duration

DASHBOARD: Final = "cluster.tools.dashboard"
STATE_CHARACTERS: Final = 50_000
SIGNS: Final = {"good": "✓", "warn": "!", "bad": "✕"}


def page(record: LiveRecord) -> str:
    """Render the report of a run as HTML."""
    parts = [
        _summary(record),
        *(_violation(record, broken) for broken in record.violations),
        timeline_section(record),
        _again(record),
    ]
    return framed(f"{_verdict(record)} · {record.test}", [*parts, *([_messages(record)] if record.calls else [])])


def framed(title: str, parts: Sequence[Element]) -> str:
    """Render a page with its stylesheet and script. One of the parts must be a `timeline_section`."""
    script = _file(DASHBOARD, "scale.js") + _file(__package__, "report.js")
    style = _file(DASHBOARD, "look.css") + _file(__package__, "report.css")
    trusted = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    rules = f"default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-{trusted}'"
    head = make(
        "head",
        {},
        make("meta", {"charset": "utf-8"}),
        make("meta", {"http-equiv": "Content-Security-Policy", "content": rules}),
        make("meta", {"name": "viewport", "content": "width=device-width, initial-scale=1"}),
        make("meta", {"name": "color-scheme", "content": "light dark"}),
        make("title", {}, title),
        make("link", {"rel": "icon", "href": "data:,"}),
        make("style", {}, style),
    )
    main = make("main", {}, *parts)
    return document(make("html", {"lang": "en"}, head, make("body", {}, main, make("script", {"type": "module"}, script))))


def _file(package: str, name: str) -> str:
    return resources.files(package).joinpath("static", name).read_text("utf-8")


def _verdict(record: LiveRecord) -> str:
    if record.violations:
        return f"Failed: {record.violations[0].check}"
    return "Passed" if _worked(record) else "Inconclusive"


def _headline(record: LiveRecord) -> str:
    """Summarize the first violation, or the success, in one line."""
    if record.violations:
        return record.violations[0].what.partition("\n")[0]
    return "All checks passed." if _worked(record) else "No message took effect."


def _worked(record: LiveRecord) -> bool:
    return any(call.applied for call in record.calls)


def _summary(record: LiveRecord) -> Element:
    """Render the verdict and the key facts of the run."""
    kind = "bad" if record.violations else "good" if _worked(record) else "warn"
    facts = [
        f"{record.seconds:.0f} s on {counted(len(record.nodes), 'node')}",
        counted(len(record.faults), "fault"),
        f"{counted(len(record.calls), 'message')} from {counted(len(record.actors), 'actor')}",
        f"{counted(record.positions, 'state')} checked",
        f"started {record.began}",
        f"Moot {record.version}",
    ]
    return verdict_header(kind, _verdict(record), _headline(record), [record.test, " · ".join(facts), *record.warnings])


def verdict_header(kind: str, verdict: str, headline: str, facts: Sequence[str]) -> Element:
    """Render a verdict, with one line for each fact. `kind` is a key of SIGNS."""
    title = make("h1", {}, make("span", {"class": f"sign {kind}", "aria-hidden": "true"}, SIGNS[kind]), verdict)
    lines = make("div", {"class": "quiet"}, *(make("p", {}, fact) for fact in facts))
    return make("header", {"class": f"verdict is-{kind}"}, title, make("p", {"class": "what"}, headline), lines)


def _violation(record: LiveRecord, broken: FailedCheck) -> Element:
    """Render a violation with its position, the state and the preceding commands."""
    place = f"at position {broken.position}" if broken.position else "in an actor's view"
    if broken.at_s is not None:
        during = [fault.what for fault in record.faults if fault.began_s <= broken.at_s <= (fault.ended_s or math.inf)]
        place += f", after {broken.at_s:.1f} s" + (f", during {' and '.join(during)}" if during else "")
    before = make("div", {}, make("h3", {}, "Preceding events"), _text("\n".join(broken.before) or "none"))
    state = make(
        "div",
        {},
        make("h3", {}, "State" if broken.position else "View"),
        _text(cut(legible(broken.state), STATE_CHARACTERS)),
    )
    title = make("h2", {}, make("span", {"class": "bad"}, broken.check), f" {place}")
    what = [] if broken.what == _headline(record) else [_text(broken.what)]
    return make("section", {"class": "sheet"}, title, *what, make("div", {"class": "two"}, before, state))


def _text(text: str) -> Element:
    return make("pre", {"tabindex": "0"}, text)


def timeline_section(record: LiveRecord) -> Element:
    """Render the run's statistics and timeline."""
    ends = Counter(map(end_of, record.calls))
    answered = sorted(call.ended_s - call.began_s for call in record.calls if end_of(call) in ANSWERED)
    pause = longest_pause(record.calls)
    numbers = {}
    if answered:
        numbers["median latency"] = duration(answered[len(answered) // 2] * 1000)
        numbers["p99 latency"] = duration(answered[len(answered) * 99 // 100] * 1000)
    if pause:
        numbers["longest gap between responses"] = duration(pause.lasted_s * 1000)
    items = [make("div", {}, make("dt", {}, name), make("dd", {}, number)) for name, number in numbers.items()]
    keys = [make("li", {"class": end}, f"{ends[end]:,} {name}") for end, name in ENDS.items() if ends[end]]
    return make(
        "section",
        {"class": "sheet"},
        make("h2", {}, "Timeline"),
        make("dl", {"class": "legend"}, *items),
        make("ul", {"class": "keys"}, *keys),
        make("div", {"class": "tools"}),
        *timeline(record),
    )


def _again(record: LiveRecord) -> Element:
    """Render the instructions for repeating the run."""
    there = ["--context", record.context] if record.context else record.topology.split()
    command = shlex.join(
        ["moot", "chaos", "live", record.test, "--schedule", "faults.toml", "--seed", str(record.seed), *there]
    )
    caveat = "The seed reproduces the fault schedule but not the exact run, because the timing of real processes varies."
    file = {"download": "faults.toml", "href": f"data:text/plain,{quote(record.schedule, errors='replace')}"}
    link = make("a", file, "faults.toml")
    return make(
        "section",
        {"class": "sheet"},
        make("h2", {}, "Run it again"),
        make("p", {}, caveat),
        make("p", {}, "Save ", link, ", and run ", make("span", {"class": "command"}, make("code", {}, command))),
        _text(record.schedule),
    )


def _messages(record: LiveRecord) -> Element:
    """Render the outcomes per channel and the labels never reached. These reveal gaps, such as a message that is always
    refused.
    """
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for call in record.calls:
        counts[call.channel][end_of(call) if end_of(call) in (DONE, UNKNOWN) else call.outcome] += 1
    head = make("tr", {}, *(make("th", {"scope": "col"}, name) for name in ("message", "done", "no response", "refused")))
    rows = []
    for channel, ends in sorted(counts.items()):
        refused = ", ".join(f"{count:,} {name}" for name, count in ends.most_common() if name not in (DONE, UNKNOWN))
        cells = [f"{ends[DONE]:,}", f"{ends[UNKNOWN]:,}", refused]
        rows.append(make("tr", {}, make("th", {"scope": "row"}, channel), *(make("td", {}, cell) for cell in cells)))
    table = make("table", {}, make("thead", {}, head), make("tbody", {}, *rows))
    missed = [make("p", {}, f"Never reached: {', '.join(record.missed)}")] if record.missed else []
    return make("section", {"class": "sheet"}, make("h2", {}, "Messages"), table, *missed)
