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
from collections.abc import Collection, Sequence
from typing import Annotated, Any, Final, NamedTuple

import msgspec
import tomli_w
from msgspec import Meta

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
    is_sudden: whether it has an effect even without a duration.
    """

    weight: float
    unit: str = ""
    drawn: tuple[int, int] = (0, 0)
    on_network: bool = True
    is_sudden: bool = False


KINDS: Final = {
    "kill": FaultKind(4, on_network=False, is_sudden=True),
    "pause": FaultKind(2, on_network=False),
    "wipe": FaultKind(1, on_network=False, is_sudden=True),
    "cut": FaultKind(4),
    "delay": FaultKind(1, "ms", (5, 200)),
    "throttle": FaultKind(1, "kib", (20, 500)),
    "reset": FaultKind(1, is_sudden=True),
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
        faults = []
        for fault in self.faults:
            values = {"at": _shortest(fault.at_s), "for": _shortest(fault.for_s), fault.kind: fault.target}
            if unit := KINDS[fault.kind].unit:
                values[unit] = _shortest(fault.amount)
            faults.append(values)
        return tomli_w.dumps({"seconds": _shortest(self.seconds), "nodes": self.nodes, "faults": faults}, indent=2)


def _shortest(number: float) -> float:
    """Return a whole number as an integer, which is written without a fraction."""
    return int(number) if number % 1 == 0 else number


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
    while round(at_s, 1) < seconds:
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
