"""The seeds with disasters in which a planted bug can show. As in `reach.py`, only the scenario decides."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from chaos.mutants.reach import Reach
from chaos.sim.batch import DISASTERS
from chaos.sim.disasters.plan import ArchiveExchanged, CommandHalts, Disaster
from chaos.sim.scenario import Scenario

Kind = TypeVar("Kind", bound=Disaster)


def _disasters(scenario: Scenario) -> tuple[Disaster, ...]:
    return () if scenario.disasters is None else scenario.disasters.disasters


def _with(name: str, kind: type[Kind], fits: Callable[[Kind, Scenario], bool]) -> Reach:
    """The seeds with a disaster of this kind that fits."""
    return Reach(
        name, lambda scenario: any(isinstance(each, kind) and fits(each, scenario) for each in _disasters(scenario)), DISASTERS
    )


ALL_HALT = _with(
    "halts of all replicas", CommandHalts, lambda halt, _: halt.replicas is None and not (halt.crashes or halt.passes)
)
ARCHIVE_EXCHANGED = _with("a replaced archive", ArchiveExchanged, lambda exchange, _: not exchange.emptied)
