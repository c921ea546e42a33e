"""The scenarios in which a mutant is hunted. A mutant names what its bug needs, and never a seed."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, fields, replace
from functools import lru_cache
from itertools import count, islice
from typing import Any, Final

from chaos.plans.faults import Fault
from chaos.sim.batch import FOCUSED, ROUTINES, SCRIPTED, Suite
from chaos.sim.days import MembershipScenario, draw_story
from chaos.sim.focused.draw import FEATURES, ROLES, draw_steady
from chaos.sim.focused.tracks import depositions, outages, unruly_network
from chaos.sim.randomness import Streams
from chaos.sim.scenario import Scenario, draw
from cluster.node.core.snapshot.sender import CHUNK_BYTES

Condition = Callable[[Scenario], bool]
ALL: Final = (object,)
"""Every kind of fault."""
SHORT_LOGS: Final[dict[str, Any]] = {"checkpoints": True, "every_entries": 4, "kept_entries": 2, "lagging_entries": 2}
"""Limits with which a replica that falls behind soon needs a snapshot."""
_SKIPPED_MAX: Final = 5_000
"""If a condition rejects this many consecutive seeds, its suite no longer generates what it asks for."""
_PLAIN: Final[dict[str, Any]] = {"leader_fault": None, "restarted": False, "snapshot_chunk_bytes": CHUNK_BYTES}
"""Replacements for the limits that prolong a run."""
_DEFAULTS: Final = {field.name: field.default for field in fields(Scenario)}


def _always(scenario: Scenario) -> bool:
    return True


@dataclass(frozen=True, slots=True)
class Reach:
    """The scenarios that can expose a mutant: those of a suite that meet a condition.

    name: a description for the table of results.
    """

    name: str
    suite: Suite
    admits: Condition = _always

    def scenarios(self, first: int) -> Iterator[Scenario]:
        """Yield the admitted scenarios, from a seed on."""
        drawn = map(self.suite.draw, count(first))
        while scenario := next(filter(self.admits, islice(drawn, _SKIPPED_MAX)), None):
            yield scenario


def episode(name: str) -> Reach:
    """The seeds of one episode."""
    return Reach(f"episode {name}", (SCRIPTED | ROUTINES)[name])


def focused(*subjects: str, where: Condition = _always) -> Reach:
    """The focused seeds that have all of these subjects. They keep the workload of their feature only if it is among them."""

    def without_feature(seed: int) -> Scenario:
        whole = FOCUSED.draw(seed)
        return replace(whole, work=tuple(work for work in whole.work if work.space == "ledger"), help_desk=False)

    def admits(scenario: Scenario) -> bool:
        return scenario.focus is not None and set(subjects) <= set(scenario.focus.subjects) and where(scenario)

    suite = FOCUSED if {*FEATURES, ROLES}.intersection(subjects) else Suite(without_feature, "", ())
    return Reach(", ".join(("focused", *subjects)), suite, admits)


def steady(*tracks: Callable[[Scenario, random.Random], Iterator[Fault]], **limits: Any) -> Reach:
    """Three nodes under steady writes and these fault tracks. limits: values that replace the seed's own in `Limits`."""

    def with_tracks(seed: int) -> Scenario:
        plain = draw_steady(seed)
        drawn = [fault for track in tracks for fault in track(plain, Streams(seed).named(track.__name__))]
        return replace(plain, limits=replace(plain.limits, **(_PLAIN | limits)), faults=tuple(drawn))

    return Reach(", ".join(("steady writes", *[track.__name__ for track in tracks])), Suite(with_tracks, "", ()))


def only(
    *parts: str,
    faults: Sequence[type] = (),
    story: MembershipScenario | None = None,
    where: Condition = _always,
    **limits: Any,
) -> Reach:
    """The ordinary seeds that have all of these parts and kinds of faults, without their other parts and faults.

    Such a run usually has three nodes and one data shard, and costs about a tenth of the whole seed.

    parts: optional fields of `Scenario`, and spaces of the workload.
    story: a membership scenario to add.
    limits: values that replace the seed's own in `Limits`.
    """
    options, spaces = _DEFAULTS.keys() & parts, set(parts) - _DEFAULTS.keys()
    is_small = story is None and not options & {"errands", "placement", "help_desk"}  # those need more nodes or shards
    size = {"shards": 1} if is_small else {}

    def reduced(seed: int) -> Scenario:
        whole = _ordinary(seed, story)
        return Scenario(
            seed,
            replace(whole.limits, **(_PLAIN | size | limits)),
            whole.clients,
            tuple(fault for fault in whole.faults if isinstance(fault, tuple(faults))),
            tuple(work for work in whole.work if work.space in spaces),
            story=whole.story,
            sites=whole.sites and bool(faults),
            **{option: getattr(whole, option) for option in options},
        )

    def admits(scenario: Scenario) -> bool:
        return (
            (scenario.story is None) == (story is None)
            and (scenario.nodes == 3 or not is_small)
            and all(getattr(scenario, option) != _DEFAULTS[option] for option in options)
            and spaces == {work.space for work in scenario.work}
            and all(any(isinstance(fault, kind) for fault in scenario.faults) for kind in faults)
            and where(scenario)
        )

    kinds = ["all faults"] if faults is ALL else [kind.__name__ for kind in faults]
    return Reach(", ".join([*([story.value] if story else []), *parts, *kinds]), Suite(reduced, "", ()), admits)


@lru_cache(1024)
def _ordinary(seed: int, story: MembershipScenario | None) -> Scenario:
    """Cached, because most hunts examine the same seeds."""
    return draw(seed, draw_story(Streams(seed), story) if story else None)


FAULTS: Final = only("ledger", faults=ALL)
"""The default: all faults of a seed, under its simplest workload."""


OUTAGES: Final = steady(outages)
CONFLICTS: Final = steady(depositions, every_entries=10_000, client_window=16, commands_max=1, sync_ms=40.0)
"""Logs that contradict each other while writes are in flight, and that no snapshot replaces."""
STORMS: Final = steady(depositions, unruly_network, every_entries=10_000, client_window=16, append_bytes_max=1)
"""Conflicting logs that are repaired one entry at a time, while messages of earlier terms still arrive."""
PIPELINES: Final = focused("deep_pipeline")
"""Leaders with several uncommitted proposals."""
