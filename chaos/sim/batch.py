"""Runs many seeds in several processes and adds up the results."""

from __future__ import annotations

import hashlib
import multiprocessing
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice
from multiprocessing.sharedctypes import SynchronizedArray

from chaos.authored.progress import Progress
from chaos.plans.disasters import CUSTODY_ACTIONS, Action
from chaos.sim.aimed.draw import AIMED_MARKS, draw_aimed
from chaos.sim.coverage import DISASTER_MARKS, MARKS, ROLE_MARKS
from chaos.sim.disasters.draw import draw_composed, draw_custody, draw_disasters, draw_episode
from chaos.sim.disasters.episodes import EPISODES
from chaos.sim.focused.draw import FOCUSED_MARKS, draw_focused, draw_revocations, draw_slow_revocations
from chaos.sim.large.draw import LARGE_MARKS, draw_growth, draw_large, draw_maintenance, draw_travel
from chaos.sim.pauses import sometimes_with_pauses
from chaos.sim.privacy.draw import draw_privacy
from chaos.sim.privacy.paths import PAIRS
from chaos.sim.regions import Layout, parse_layout, sometimes_in_regions
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario, draw

ScenarioGenerator = Callable[[int], Scenario]
"""Generates the scenario of a seed. It is passed to worker processes by name."""
OnSeedProgress = Callable[[int, Progress], None]
"""Receives a seed of an author's test, and how far its run has come."""
POLL_S = 0.5
"""How often the progress of worker processes is read."""
CHUNK = 4
"""The number of seeds sent to a worker process at a time."""
FAILURES_MAX = 20
"""A sweep stops after this many failing seeds: they usually have one or two causes."""


@dataclass(frozen=True, slots=True)
class Suite:
    """A family of simulator scenarios, with its generator and its coverage goals.

    draw: generates a seed's scenario, without a topology or pauses.
    option: the command-line option that selects the suite.
    marks: the rare events that its seeds should reach.
    exhaustive: whether a sweep over many seeds fails if it misses one of those events.
    layout_options: the command-line options that select `layout`.
    """

    draw: ScenarioGenerator
    option: str
    marks: tuple[str, ...]
    exhaustive: bool = False
    layout: Layout = sometimes_in_regions
    layout_options: str = ""

    def scenario(self, seed: int) -> Scenario:
        """The scenario that `moot chaos sim` runs for a seed."""
        return sometimes_with_pauses(self.layout(self.draw(seed)))

    def in_regions(self, regions: str, bandwidth: str | None = None) -> Suite:
        """This suite with the values of `--regions` and `--bandwidth`. Raises ConfigurationInvalid."""
        layout, options = parse_layout(regions, bandwidth)
        return replace(self, layout=layout, layout_options=options)

    def replay_command(self, seed: int) -> str:
        """The command that replays a seed. On the same commit, it reproduces the run exactly."""
        return self._with_options(f"moot chaos sim --seed {seed}")

    def shrink_command(self, seed: int) -> str:
        """The command that reduces a failing seed."""
        return self._with_options(f"moot chaos shrink {seed}")

    def _with_options(self, command: str) -> str:
        return " ".join(filter(None, (command, self.option, self.layout_options)))


ORDINARY = Suite(draw, "", tuple(MARKS))
DISASTERS = Suite(draw_disasters, "--disasters", DISASTER_MARKS)
_STEP_MARKS = [action.mark for action in Action if action not in CUSTODY_ACTIONS]
COMPOSED = Suite(draw_composed, "--composed", ("recoveries", "restores", "sources_lost", *_STEP_MARKS))
_CUSTODY_MARKS = ("deletions_judged", "retired_copies_expired", "retired_copies_given_up", "retired_copies_kept")
CUSTODY = Suite(draw_custody, "--custody", (*_CUSTODY_MARKS, *[action.mark for action in CUSTODY_ACTIONS]))
AIMED = Suite(draw_aimed, "--aimed", AIMED_MARKS)
FOCUSED = Suite(draw_focused, "--focused", FOCUSED_MARKS)
LARGE = Suite(draw_large, "--large", LARGE_MARKS)
PRIVACY = Suite(draw_privacy, "--privacy", PAIRS, exhaustive=True)
SUITES = {suite.option: suite for suite in (DISASTERS, COMPOSED, CUSTODY, AIMED, FOCUSED, LARGE, PRIVACY)}
"""The suites that an option selects."""
SCRIPTED = {name: Suite(partial(draw_episode, name), f"--episode {name}", ("episodes",)) for name in EPISODES}
"""The suite of each episode, by its name."""
ROUTINES = {
    "host-maintenance": Suite(draw_maintenance, "--episode host-maintenance", ("hosts_maintained",)),
    "shard-growth": Suite(draw_growth, "--episode shard-growth", ("shards_divided",)),
    "moving-clients": Suite(draw_travel, "--episode moving-clients", ("clients_followed",)),
    "revocations": Suite(draw_revocations, "--episode revocations", tuple(ROLE_MARKS)),
    "slow-revocations": Suite(draw_slow_revocations, "--episode slow-revocations", tuple(ROLE_MARKS)),
}
"""The episodes that are not disasters."""


@dataclass(slots=True)
class Totals:
    """The combined results of a sweep over many seeds.

    seeds_with: the number of seeds that reached each rare event that the simulator counts.
    """

    seeds: int = 0
    events: int = 0
    simulated_ms: float = 0.0
    heal_ms_max: float = 0.0
    faults: Counter[str] = field(default_factory=Counter)
    marks: Counter[str] = field(default_factory=Counter)
    seeds_with: Counter[str] = field(default_factory=Counter)
    failures: list[Outcome] = field(default_factory=list)
    traces: dict[int, str] = field(default_factory=dict)

    @property
    def digest(self) -> str:
        """A hash of all seeds' traces, independent of the order in which the seeds finished."""
        return hashlib.sha256("".join(f"{seed} {self.traces[seed]}\n" for seed in sorted(self.traces)).encode()).hexdigest()

    def add(self, outcome: Outcome) -> None:
        self.seeds += 1
        self.events += outcome.events
        self.simulated_ms += outcome.simulated_ms
        self.heal_ms_max = max(self.heal_ms_max, outcome.heal_ms)
        self.faults.update(outcome.faults)
        self.marks.update(outcome.marks)
        self.seeds_with.update(outcome.marks.keys())
        self.traces[outcome.seed] = outcome.trace
        if outcome.failed:
            self.failures.append(outcome)


_latest: SynchronizedArray[int] | None = None
"""In a worker process: the seed and `Progress` that any worker reported last. Unlike a queue, it never blocks a run."""


def _share(latest: SynchronizedArray[int]) -> None:
    global _latest  # shared memory reaches a worker only through its initializer
    _latest = latest


def _publish(seed: int, progress: Progress) -> None:
    if _latest is not None:
        _latest[:] = [seed, *progress]


def run_seeds(seeds: list[int], drawn: ScenarioGenerator = ORDINARY.scenario) -> list[Outcome]:
    """Run seeds in this process."""
    return [run(drawn(seed), on_progress=partial(_publish, seed)) for seed in seeds]


def sweep(
    seeds: Iterable[int],
    jobs: int,
    on_outcome: Callable[[Outcome], None] | None = None,
    drawn: ScenarioGenerator = ORDINARY.scenario,
    on_progress: OnSeedProgress = lambda seed, progress: None,
) -> Totals:
    """Run seeds until all have run or FAILURES_MAX have failed. on_outcome: called after each. drawn: gives the scenarios."""
    totals = Totals()
    for outcome in _outcomes(iter(seeds), jobs, drawn, on_progress):
        totals.add(outcome)
        if on_outcome is not None:
            on_outcome(outcome)
        if len(totals.failures) >= FAILURES_MAX:
            break
    totals.failures.sort(key=lambda outcome: outcome.events)
    return totals


def _outcomes(seeds: Iterator[int], jobs: int, drawn: ScenarioGenerator, on_progress: OnSeedProgress) -> Iterator[Outcome]:
    if jobs <= 1:
        for seed in seeds:
            yield run(drawn(seed), on_progress=partial(on_progress, seed))
        return
    # Spawn new interpreters, because a forked one would inherit the threads of a progress bar.
    context = multiprocessing.get_context("spawn")
    latest = context.Array("q", 1 + len(Progress._fields))
    with ProcessPoolExecutor(jobs, mp_context=context, initializer=_share, initargs=(latest,)) as pool:
        waiting: set[Future[list[Outcome]]] = set()
        try:
            while True:
                while len(waiting) < 2 * jobs and (chunk := list(islice(seeds, CHUNK))):
                    waiting.add(pool.submit(run_seeds, chunk, drawn))
                if not waiting:
                    return
                done, waiting = wait(waiting, POLL_S, FIRST_COMPLETED)
                seed, *progress = latest[:]
                if any(progress):
                    on_progress(seed, Progress(*progress))
                for future in done:
                    yield from future.result()
        finally:
            for future in waiting:
                future.cancel()
