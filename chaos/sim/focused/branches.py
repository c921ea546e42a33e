"""Runs a focused scenario (the *trunk*), and audits copies of it (*branches*) at its rarest moments.

An ordinary run is audited once, at its end, when the cluster has repaired most of the damage that a bug did. A branch is a
forked process. It ends the workload and the faults at once, usually destroys one node, and must then converge and pass every
checker. Each branch thus tests the promise that one fault loses nothing.

Invariant: a branch that passes changes only the statistics of its trunk. If one fails, the trunk takes that branch itself, so
the failure is reported, replayed and shrunk like any other.
"""

from __future__ import annotations

import os
import warnings
from collections import Counter
from typing import Final

from chaos.checkers.observer import Observer
from chaos.checkers.survivors import check_survivors
from chaos.checkers.violation import Violation
from chaos.sim.convergence import converge
from chaos.sim.focused.moments import Moment, Moments
from chaos.sim.safety_phase import cut_short, heal, schedule
from chaos.sim.world import World

SAMPLE_MS: Final = 20.0


def run_with_branches(world: World) -> float:
    """Run the safety phase and all audits. Returns how long the trunk took to converge."""
    schedule(world)
    if world.scenario.focus is not None and not world.scenario.focus.branches:
        world.run_until(world.safety_ms(world.scenario.lasts_ms) + 1.0)
        return _audit(world)

    moments = Moments(world)
    while world.now_ms <= world.safety_ms(world.scenario.lasts_ms):
        world.run_until(world.now_ms + SAMPLE_MS)
        if moment := moments.sample():
            _branch(world, moment)
    if not world.marks["nodes_destroyed"]:
        _branch(world, moments.last())
    return _audit(world)


def _branch(world: World, moment: Moment) -> None:
    events = _take_in_child(world, moment)
    if events is None:
        _take(world, moment)
        raise Violation("determinism", f"the branch at {moment.reason} failed only in a forked process")
    world.note("audited", "a branch", f"without {moment.victim or 'a loss'} at {moment.reason}")
    world.events += events
    world.marks += Counter(branches=1, nodes_destroyed=moment.victim is not None)


def _take_in_child(world: World, moment: Moment) -> int | None:
    """Take a branch in a forked process. Returns the number of its events, or None if it failed."""
    reader, writer = os.pipe()
    # Python warns about other threads, such as a progress bar's. The child uses none of their locks.
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        child = os.fork()
    if child == 0:
        try:
            before = world.events
            _take(world, moment)
            os.write(writer, b"%d" % (world.events - before))
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader, "rb") as pipe:
        events = pipe.read()
    os.waitpid(child, 0)
    return int(events) if events else None


def _take(world: World, moment: Moment) -> None:
    world.note("branches", "world", f"at {moment.reason}")
    if moment.victim is not None:
        world.note("destroyed", moment.victim, "")
        world.nodes[moment.victim].kill(1.0, host_down=True)
        world.nodes[moment.victim].lost = "its machine is destroyed"
        check_survivors(world)
    cut_short(world)
    _audit(world)


def _audit(world: World) -> float:
    """Heal the cluster, and run the final checks. Returns how long it took to converge."""
    heal(world)
    healed_ms = world.now_ms
    converge(world)
    took_ms = world.now_ms - healed_ms
    for observer in world.observers[Observer.finished]:
        observer.finished()
    return took_ms
