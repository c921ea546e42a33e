"""The fault schedule of a live run, generated from a seed or read from a TOML file.

    seconds = 60
    nodes = 3
    faults = [
      { at = 5, for = 3, cut = "leader" },
      { at = 12, for = 2, cut = "n1 > n2" },
      { at = 20, for = 5, delay = "all", ms = 20 },
      { at = 40, for = 2, kill = "all" },
    ]

An arrow restricts a network fault to one direction.

This module performs no I/O.
"""

from __future__ import annotations

import random
import re
from collections.abc import Collection, Iterator, Sequence
from typing import Annotated, Any, Final, NamedTuple

import msgspec
from msgspec import Meta

from cluster.foundation.text_files import InvalidToml, text_of, toml_of

LEADER: Final = "leader"
ALL: Final = "all"
NODES: Final = 3
NODES_MAX: Final = 7
SECONDS_MAX: Final = 86_400
FIRST_S: Final = (0.3, 2.0)
"""The range for the start of the first fault in a generated schedule."""
LASTS_S: Final = (0.5, 4.0)
REST_S: Final = (1.0, 5.0)
"""The range for the gap between two faults in a generated schedule."""
ONE_WAY: Final = 0.4
"""The fraction of network faults that affect only one direction between two nodes."""

Seconds = Annotated[float, Meta(ge=0, le=SECONDS_MAX)]


def names(nodes: int) -> list[str]:
    """Return the node names of a temporary cluster."""
    return [f"n{number}" for number in range(1, nodes + 1)]


OWN_NODES: Final = tuple(names(NODES))


class FaultKind(NamedTuple):
    """The parameters of one kind of fault that a live chaos run can inject.

    weight: its relative frequency in generated schedules.
    unit: the name of the `PlannedFault` field that holds the fault's magnitude, if it has one.
    drawn: the range of that magnitude in generated schedules.
    on_network: whether it affects the traffic between nodes rather than the nodes themselves.
    """

    weight: float
    unit: str = ""
    drawn: tuple[int, int] = (0, 0)
    on_network: bool = True


KINDS: Final = {
    "kill": FaultKind(4, on_network=False),
    "pause": FaultKind(2, on_network=False),
    "wipe": FaultKind(1, on_network=False),
    "cut": FaultKind(4),
    "delay": FaultKind(1, "ms", (5, 200)),
    "throttle": FaultKind(1, "kib", (20, 500)),
    "reset": FaultKind(1),
    "lose": FaultKind(1, "percent", (5, 60)),
    "double": FaultKind(1, "percent", (5, 60)),
}
"""`wipe` kills a node and deletes its store. `kib` is per second. `lose` and `double` affect gossip datagrams."""
WIPED_OF: Final = 3
"""The minimum cluster size for a wipe. Only one node is wiped per run, so that the others still have its data."""


class PlannedFault(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename={"at_s": "at", "for_s": "for"}
):
    """One entry in a fault schedule.

    Exactly one of the fields named in KINDS is set. Its name is the kind of fault, and its value is the fault's target.

    at_s: the start, in seconds since the start of the run.
    for_s: the duration.
    """

    at_s: Seconds
    for_s: Seconds = 0
    kill: str = ""
    pause: str = ""
    wipe: str = ""
    cut: str = ""
    delay: str = ""
    throttle: str = ""
    reset: str = ""
    lose: str = ""
    double: str = ""
    ms: Annotated[float, Meta(ge=1, le=60_000)] | None = None
    kib: Annotated[float, Meta(gt=0)] | None = None
    percent: Annotated[float, Meta(gt=0, le=100)] | None = None

    @property
    def kinds(self) -> list[str]:
        """The kinds that are set. A valid fault has exactly one."""
        return [kind for kind in KINDS if getattr(self, kind)]

    @property
    def kind(self) -> str:
        return self.kinds[0]

    @property
    def target(self) -> str:
        """The target, as written in the schedule."""
        spelt: str = getattr(self, self.kind)
        return spelt

    @property
    def ends(self) -> list[str]:
        """The names in the target: either one name, or the sender and the receiver."""
        return [name.strip() for name in self.target.split(">")]

    @property
    def amount(self) -> float:
        """The magnitude in the unit of the fault's kind, or 0 if the kind has no unit."""
        unit = KINDS[self.kind].unit
        return getattr(self, unit) if unit else 0.0

    def __str__(self) -> str:
        unit = KINDS[self.kind].unit
        return f"{self.kind} {self.target}" + (f" {self.amount:g} {unit}" if unit else "")


class Schedule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The faults to inject during one live run, with the run's duration and cluster size."""

    seconds: Annotated[float, Meta(gt=0, le=SECONDS_MAX)]
    nodes: Annotated[int, Meta(ge=1)] = NODES
    faults: list[PlannedFault] = []

    def to_toml(self) -> str:
        """Serialize the schedule in the format of a schedule file."""
        lines = [f"seconds = {self.seconds:g}", f"nodes = {self.nodes}", "faults = ["]
        for fault in self.faults:
            values = {"at": f"{fault.at_s:g}", "for": f"{fault.for_s:g}", fault.kind: f'"{fault.target}"'}
            if unit := KINDS[fault.kind].unit:
                values[unit] = f"{fault.amount:g}"
            lines.append(f"  {{ {', '.join(f'{name} = {value}' for name, value in values.items())} }},")
        return "\n".join([*lines, "]"]) + "\n"


class ScheduleInvalid(ValueError):
    """An error in a schedule file. The message names the line and the field."""


def draw(
    seed: int,
    seconds: float,
    kinds: Collection[str] = KINDS.keys(),
    *,
    nodes: Sequence[str] = OWN_NODES,
    together: bool = True,
) -> Schedule:
    """Generate a schedule of sequential faults, with gaps in which the cluster can recover.

    kinds: the kinds of faults to use.
    nodes: the node names.
    together: whether a fault may affect all nodes simultaneously.
    """
    source = random.Random(f"{seed}/schedule")
    faults: list[PlannedFault] = []
    weights = {name: KINDS[name].weight for name in kinds}
    at_s = source.uniform(*FIRST_S)
    while at_s < seconds:
        for_s = source.uniform(*LASTS_S)
        name = source.choices([*weights], [*weights.values()])[0]
        kind = KINDS[name]
        given: dict[str, Any] = {name: source.choice([LEADER, LEADER, *nodes, *([ALL] if together else [])])}
        if kind.on_network and source.random() < ONE_WAY and len(nodes) > 1:
            given[name] = " > ".join(source.sample(nodes, 2))
        if kind.unit:
            given[kind.unit] = source.randint(*kind.drawn)
        if name == "wipe":
            del weights[name]
            given[name] = LEADER if given[name] == ALL else given[name]
        faults.append(PlannedFault(at_s=round(at_s, 1), for_s=round(for_s, 1), **given))
        at_s += for_s + source.uniform(*REST_S)
    return Schedule(seconds=seconds, nodes=len(nodes), faults=faults)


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
