"""Makes constants of the product tiny in some seeds.

A real node has thousands of shards, and a shard thousands of documents. It takes only so many at a time, and the others wait
for room or for the next turn. A run has a handful of each, so with the real numbers nobody would ever wait.
"""

from __future__ import annotations

from dataclasses import dataclass
from importlib import import_module
from types import ModuleType
from typing import Final

from chaos.sim.randomness import Streams

SHARE: Final = 0.05
"""Share of seeds without a story or power cuts that have tiny bounds."""
TINY: Final = 0.6
"""Probability of each bound in these seeds."""


@dataclass(frozen=True, slots=True)
class Bound:
    """A constant in a module of `cluster`, and its value in a run. Other modules must not have imported the name."""

    place: str
    name: str
    value: int

    @property
    def module(self) -> ModuleType:
        return import_module(f"cluster.{self.place}")

    def __str__(self) -> str:
        return f"{self.place}.{self.name}={self.value}"


BOUNDS: Final = (
    Bound("pump.schedule", "STANDING_MAX", 1),
    Bound("pump.schedule", "TIMERS_PER_TURN", 1),
    Bound("pump.replicas.unquiesce", "WAKES_PER_TURN", 1),
    Bound("pump.replicas.unquiesce", "LOOKED_AT_PER_TURN", 1),
    Bound("pump.replicas.peer_failures", "TOLD_PER_TURN", 1),
    Bound("shard.persistence.cache", "SAVED_AT_ONCE", 1),
    Bound("shard.persistence.walk", "AT_ONCE", 1),
    Bound("shard.proposals.outbox_relay", "LANES_MAX", 2),
)


def draw_bounds(streams: Streams) -> tuple[Bound, ...]:
    """Draw the tiny bounds of a seed. Each has a stream of its own, so a new one changes no other."""
    if streams.named("small bounds/whether").random() >= SHARE:
        return ()
    return tuple(bound for bound in BOUNDS if streams.named(f"small bounds/{bound.place}.{bound.name}").random() < TINY)
