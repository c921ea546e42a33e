"""The source of all seeds in the tests.

Every gating run uses the same seeds, whatever the commit or the machine. Only `make fuzz` varies them, through `FUZZ_SEED`.
It selects the tests that use the functions of this module, so import them by name: `from tests.seeds import first_seed`.
"""

from __future__ import annotations

import os
import random
from collections.abc import Collection, Iterable
from typing import Any, TypeVar

import pytest

FUZZ_SEED = "FUZZ_SEED"
"""The environment variable that replaces the fixed seed of the run."""
ALL_SEEDS = "ALL_SEEDS"
"""The environment variable that makes `share` and `stride` select every case."""
FIXED_SEED = 1
NEW_SEEDS = (1_000, 1 << 40)
"""The range of generated seeds. It is above most seeds that tests and pages name."""

T = TypeVar("T")


def fuzz_seed() -> int | None:
    """The seed of this round of `make fuzz`, or None in a gating run."""
    return int(seed) if (seed := os.environ.get(FUZZ_SEED)) else None


def chance() -> random.Random:
    """A new generator, seeded with the seed of the run."""
    seed = fuzz_seed()
    return random.Random(FIXED_SEED if seed is None else seed)


def first_seed() -> int:
    """The first of a range of seeds, for a test that must pass with any."""
    return chance().randrange(*NEW_SEEDS)


def share(cases: Collection[T], most: int) -> list[T]:
    """A subset of cases that are too expensive to all run in CI: the first `most`, or a random sample in `make fuzz`."""
    ordered = list(cases)
    if os.environ.get(ALL_SEEDS) or len(ordered) <= most:
        return ordered
    if fuzz_seed() is None:
        return ordered[:most]
    return sorted(chance().sample(ordered, most), key=ordered.index)


def stride(in_ci: int) -> int:
    """The n of a test that takes one in n cases of a generated space: `in_ci`, or 1 with `ALL_SEEDS` and in `make fuzz`."""
    return in_ci if fuzz_seed() is None and not os.environ.get(ALL_SEEDS) else 1


def tiered(cases: Iterable[object]) -> list[Any]:
    """Parameters for a test with one argument: the first case is in the fast tier, and the others are slow."""
    return [pytest.param(case, marks=pytest.mark.slow if place else ()) for place, case in enumerate(cases)]


def thinned(cases: Iterable[object], one_in: int) -> list[Any]:
    """Parameters for a slow test with one argument: CI runs one in `one_in` cases, and the others are in the extended tier."""
    return [pytest.param(case, marks=pytest.mark.extended if place % one_in else ()) for place, case in enumerate(cases)]


def seeds(fixed: Collection[int]) -> list[Any]:
    """`tiered` parameters for a test that must pass with any seed: the fixed seeds, or as many fresh ones in `make fuzz`."""
    if fuzz_seed() is None:
        return tiered(fixed)
    source = chance()
    return tiered(source.randrange(*NEW_SEEDS) for _ in fixed)
