"""Parses and validates a fault schedule file. This module performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from chaos.live.authored.impact import resolve, without_effect
from chaos.live.authored.schedule import ALL, KINDS, LEADER, NODES_MAX, WIPED_OF, Schedule, names
from cluster.foundation.text_files import InvalidToml, text_of, toml_of


class ScheduleInvalid(ValueError):
    """An error in a schedule file. The message names the line and the field."""


def read(data: bytes, nodes: Sequence[str] = ()) -> Schedule:
    """Parse a schedule file. `nodes` lists the nodes of an existing cluster, if one is used. Raises ScheduleInvalid."""
    try:
        text = text_of(data)
        found = toml_of(text)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise ScheduleInvalid(f"line {line}: the file is not valid UTF-8 or UTF-16: {error.reason}") from None
    except InvalidToml as error:
        raise ScheduleInvalid(f"invalid TOML: {error}") from None
    try:
        schedule = msgspec.convert(found, Schedule)
    except msgspec.ValidationError as error:
        raise ScheduleInvalid(_located(text, *_place_of(str(error)))) from None
    for place in _mistakes(schedule, nodes):
        raise ScheduleInvalid(_located(text, *place))
    for number, cause in _futile(schedule, nodes):
        raise ScheduleInvalid(_located(text, number, "", f"`{schedule.faults[number]}` can have no effect: {cause}"))
    return schedule


def _mistakes(schedule: Schedule, nodes: Sequence[str]) -> Iterator[tuple[int | None, str, str]]:
    """Yield the errors in a well-typed schedule, as (fault index, field, message)."""
    if not nodes and schedule.nodes > NODES_MAX:
        yield None, "nodes", f"a local cluster can have at most {NODES_MAX} nodes"
    known = [*(nodes or names(schedule.nodes)), LEADER, ALL]
    wiped = next((fault for fault in schedule.faults if fault.wipe), None)
    for number, fault in enumerate(schedule.faults):
        if len(fault.kinds) != 1:
            yield number, "", f"a fault must have exactly one of {', '.join(KINDS)}"
            continue
        kind = KINDS[fault.kind]
        for name in fault.ends:
            if name not in known:
                yield number, fault.kind, f"{name!r} is not one of {', '.join(known)}"
        if fault.wipe and (fault is not wiped or fault.target == ALL or schedule.nodes < WIPED_OF):
            yield number, fault.kind, f"a run can wipe only one node, and needs at least {WIPED_OF} nodes to do so"
        if len(fault.ends) > 1 + kind.on_network:
            yield number, fault.kind, f"{fault.target!r} names too many nodes for this fault"
        for unit in ("ms", "kib", "percent"):
            if (getattr(fault, unit) is None) == (unit == kind.unit):
                yield number, unit, f"required for {fault.kind}" if unit == kind.unit else f"not allowed for {fault.kind}"
        if fault.at_s >= schedule.seconds:
            yield number, "at", f"must be before the end of the run at {schedule.seconds:g} seconds"


def _futile(schedule: Schedule, nodes: Sequence[str]) -> Iterator[tuple[int, str]]:
    """Yield the index of each fault that has no effect whichever node leads, with the cause."""
    everyone = nodes or names(schedule.nodes)
    # A single candidate keeps "leader > leader" from standing for the links between different candidates.
    faults = [resolve(each, everyone, everyone[:1] if each.ends == [LEADER, LEADER] else everyone) for each in schedule.faults]
    guessed = {number for number, each in enumerate(schedule.faults) if LEADER in each.ends}
    if nodes:  # an existing cluster recovers from each fault before the next
        guessed = set(range(len(faults)))
    yield from without_effect(faults, schedule.seconds, guessed).items()


_WORDS: Final = {
    "`float`": "a number",
    "`int`": "an integer",
    "`str`": "a string",
    "`array`": "a list",
    "`object`": "a table",
}
_BEGINS: Final = re.compile(r"""#[^\n]*|"(?:\\.|[^"\\])*"|'[^']*'|(?P<fault>\{|\[\[)""")
"""Matches the start of a fault. The other alternatives skip comments and strings."""


def _place_of(error: str) -> tuple[int | None, str, str]:
    """Parse a msgspec error into (fault index, field, message)."""
    what, _, path = error.partition(" - at `$")
    place = re.fullmatch(r"(?:\.faults\[(\d+)\])?(?:\.(\w+))?`?", path)
    assert place is not None, "a schedule has nothing deeper"
    number, name = place.groups()
    if unknown := re.fullmatch(r"Object (contains unknown|missing required) field `(.*)`", what):
        what = "unknown field" if unknown[1] == "contains unknown" else "missing required field"
        name = unknown[2]
    for word, plain in _WORDS.items():
        what = what.replace(word, plain)
    return None if number is None else int(number), name or "", what[0].lower() + what[1:]


def _located(text: str, number: int | None, name: str, what: str) -> str:
    """Prefix a message with the line number of the field, or else of its fault."""
    begin, end = 0, len(text)
    if number is not None:
        places = [found.start() for found in _BEGINS.finditer(text) if found["fault"]]
        begin, end = [*places, end][number : number + 2]
    found = re.compile(rf"(?<![\w-]){re.escape(name)}\s*=").search(text, begin, end) if name else None
    line = text.count("\n", 0, found.start() if found else begin) + 1
    return f"line {line}{name and f', {name}'}: {what}"
