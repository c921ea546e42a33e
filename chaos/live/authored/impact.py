"""Decides which faults of a schedule affect a node or a link, given the faults that overlap them.

The same rule rejects a schedule before a run, and counts the faults after it. This module performs no I/O.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from chaos.live.authored.links import WHOLE, DirectedLink, Link, ways_of
from chaos.live.authored.schedule import ALL, KINDS, LEADER, PlannedFault

_PRECEDENCE: Final = {"wipe": -5, "kill": -4, "reset": -3, "pause": -2, "cut": -1}
"""A fault can mask only faults of its own or a later kind. The kinds that are not listed come last."""


@dataclass(frozen=True, slots=True)
class ActiveFault:
    """A fault with its target resolved to nodes or network links.

    nodes: the nodes that are killed or paused.
    ways: the directed links that are affected.
    """

    fault: PlannedFault
    nodes: frozenset[str]
    ways: frozenset[DirectedLink]


class Instant(NamedTuple):
    """A time in a schedule, with the indexes of the faults that begin and of those that then end."""

    at_s: float
    begins: list[int]
    ends: list[int]


def instants(faults: Sequence[PlannedFault]) -> list[Instant]:
    """Return the times at which faults begin or end, in order."""
    begins = defaultdict[float, list[int]](list)
    ends = defaultdict[float, list[int]](list)
    for number, fault in enumerate(faults):
        for_s = 0 if fault.reset else fault.for_s
        begins[round(fault.at_s, 6)].append(number)
        ends[round(fault.at_s + for_s, 6)].append(number)  # 0.1 + 0.2 must be the same instant as 0.3
    return [Instant(at_s, begins[at_s], ends[at_s]) for at_s in sorted({*begins, *ends})]


def nodes_named(fault: PlannedFault, nodes: Sequence[str], leaders: Sequence[str]) -> list[Sequence[str]]:
    """Return the nodes that each name in a fault's target stands for."""
    return [{ALL: nodes, LEADER: leaders}.get(name, [name]) for name in fault.ends]


def resolve(fault: PlannedFault, nodes: Sequence[str], leaders: Sequence[str]) -> ActiveFault:
    """Resolve a fault's target in a cluster of `nodes`, of which `leaders` may lead."""
    ends = nodes_named(fault, nodes, leaders)
    if KINDS[fault.kind].on_network:
        return ActiveFault(fault, frozenset(), ways_of(ends, nodes))
    return ActiveFault(fault, frozenset(ends[0]), frozenset())


def without_effect(faults: Sequence[ActiveFault], until_s: float, guessed: Collection[int] = ()) -> dict[int, str]:
    """Return the indexes of the faults that affect no node or link before `until_s`, each with the cause.

    guessed: the faults that mask no others, because their targets or times are uncertain.
    """
    felt: set[int] = set()
    rivals = defaultdict[int, set[int]](set)
    on: dict[int, ActiveFault] = {}
    for at_s, begins, ends in instants([each.fault for each in faults]):
        if at_s >= until_s:
            break
        for number in begins:
            on[number] = faults[number]
            if KINDS[faults[number].fault.kind].is_sudden and number in _effective(on, guessed):
                felt.add(number)
        for number in on:
            rivals[number].update(other for other in on if other != number and other not in guessed)
        for number in ends:
            del on[number]
        felt.update(_effective(on, guessed))

    return {
        number: _cause(each, [faults[other].fault for other in sorted(rivals[number])])
        for number, each in enumerate(faults)
        if number not in felt
    }


def _effective(on: Mapping[int, ActiveFault], guessed: Collection[int]) -> Iterator[int]:
    """Yield the active faults that change a node or link which the stronger and the earlier ones leave working."""
    down: set[str] = set()
    links: dict[DirectedLink, Link] = {}
    for number, active in sorted(on.items(), key=lambda each: _strength(each[1].fault)):
        fault = active.fault
        working = {way: links.get(way, WHOLE) for way in active.ways if down.isdisjoint(way)}
        changed = {way: link.under(fault) for way, link in working.items() if not link.cut and link.under(fault) != link}
        if active.nodes - down or changed or (fault.reset and working):
            yield number
        if number not in guessed:
            down |= active.nodes
            links |= changed


def _strength(fault: PlannedFault) -> tuple[int, float]:
    """Return a key that sorts a fault before those that it can mask."""
    return _PRECEDENCE.get(fault.kind, 0), fault.amount if fault.throttle else -fault.amount


def _cause(active: ActiveFault, rivals: Sequence[PlannedFault]) -> str:
    fault = active.fault
    if not active.nodes and not active.ways:
        return "its target includes no link between two nodes"
    if not fault.for_s and not KINDS[fault.kind].is_sudden:
        return "it ends as it begins, unless `for` gives its duration"
    return "it is masked by " + " and ".join(f"`{rival}` at {rival.at_s:g} s" for rival in rivals)
