"""Names the parts of a run, so that a failure can be reproduced with only the parts that it needs.

    f4    the fifth fault       e0    a replica move or a leadership transfer
    s121  a step of an actor    p0    a shard split
    sites    nodes perform routine work early, late or in small batches
    restart  all nodes restart at the end
    nothing  no parts, for a test that fails immediately

Names are specific to a seed: a run generates all of its parts and then omits some.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Any, Final, TypeVar

from chaos.sim.scenario import Scenario

Part = TypeVar("Part")
SITES: Final = "sites"
RESTART: Final = "restart"
NOTHING: Final = "nothing"


def names_of(small: Scenario, drawn: Scenario) -> list[str]:
    """Return the names of the parts of `drawn` that the shrunk scenario `small` still contains."""
    found = [name for part, name in _named(drawn) if any(part is kept for kept, _ in _named(small))]
    found += [SITES] if small.sites else []
    found += [RESTART] if small.limits.restarted else []
    return found or [NOTHING]


def only(drawn: Scenario, names: Collection[str]) -> Scenario:
    """Return the scenario with only these parts. Raises ValueError for an unknown name."""
    known = {name for _, name in _named(drawn)} | {SITES, RESTART, NOTHING}
    for name in names:
        if name not in known:
            raise ValueError(f"seed {drawn.seed} has no part {name!r}")

    def kept(letter: str, parts: Sequence[Part]) -> tuple[Part, ...]:
        return tuple(part for number, part in enumerate(parts) if f"{letter}{number}" in names)

    assert drawn.authored is not None, "only an author's test has steps"
    return replace(
        drawn,
        faults=kept("f", drawn.faults),
        errands=kept("e", drawn.errands),
        splits_ms=kept("p", drawn.splits_ms),
        authored=replace(drawn.authored, steps=kept("s", drawn.authored.steps)),
        sites=SITES in names,
        limits=replace(drawn.limits, restarted=drawn.limits.restarted and RESTART in names),
    )


def _named(scenario: Scenario) -> Iterator[tuple[Any, str]]:
    """Yield every part with its name."""
    assert scenario.authored is not None, "only an author's test has steps"
    lists = {"f": scenario.faults, "e": scenario.errands, "p": scenario.splits_ms, "s": scenario.authored.steps}
    for letter, parts in lists.items():
        yield from ((part, f"{letter}{number}") for number, part in enumerate(parts))
