"""The source of all seeds in the tests.

Every gating run uses the same seeds, whatever the commit or the machine. Only `make fuzz` and the nightly run vary them,
through `FUZZ_SEED`. `make fuzz` selects the tests that use the functions of this module, so import them by name:
`from tests.seeds import first_seed`.
"""

from __future__ import annotations

import os
import random
from collections.abc import Collection, Iterable
from typing import Any, TypeVar

import pytest

FUZZ_SEED = "FUZZ_SEED"
"""The environment variable that replaces the fixed seed of the run."""
FIXED_SEED = 1
NEW_SEEDS = (1_000, 1 << 40)
"""The range of generated seeds. It is above most seeds that tests and pages name."""

T = TypeVar("T")
_Parameter = type(pytest.param())
_EXTENDED = (pytest.mark.slow, pytest.mark.extended)

at_both_sizes = pytest.mark.parametrize("in_full", [False, pytest.param(True, marks=_EXTENDED)], ids=["sample", "full"])
"""Runs a test that loops over its cases twice: with a sample in its own tier, and with all of them in the extended tier."""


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


def sample(cases: Collection[T], most: int, in_full: bool = False) -> list[T]:
    """The cases that fit into CI: the first `most`, or as many at random in `make fuzz`. With `in_full`, all cases."""
    ordered = list(cases)
    if in_full or len(ordered) <= most:
        return ordered
    if fuzz_seed() is None:
        return ordered[:most]
    return sorted(chance().sample(ordered, most), key=ordered.index)


def extended(case: object) -> Any:
    """A parameter in the extended tier. A plain tuple holds the values of several arguments."""
    return pytest.param(*(case if type(case) is tuple else [case]), marks=_EXTENDED)


def share(cases: Collection[T], most: int) -> list[Any]:
    """Parameters of which CI runs a `sample`. The others are in the extended tier, and `make fuzz` omits them."""
    others = list(cases)[most:] if fuzz_seed() is None else []
    return [*sample(cases, most), *map(extended, others)]


def named_seeds(variable: str) -> list[int]:
    """The seeds that an environment variable names, such as `7,100-199`."""
    ranges = [part.split("-") for part in os.environ.get(variable, "").split(",") if part]
    return [seed for ends in ranges for seed in range(int(ends[0]), int(ends[-1]) + 1)]


def stride(in_tiers: int) -> int:
    """The divisor of a number of random examples: `in_tiers`, or 1 in `make fuzz`."""
    return in_tiers if fuzz_seed() is None else 1


def tiered(cases: Iterable[object]) -> list[Any]:
    """Parameters for a test with one argument: the first case is fast, and the others are slow, unless they are extended."""
    return [
        case if isinstance(case, _Parameter) else pytest.param(case, marks=pytest.mark.slow if place else ())
        for place, case in enumerate(cases)
    ]


def thinned(cases: Iterable[object], one_in: int) -> list[Any]:
    """Parameters of which CI runs one in `one_in`. The others are in the extended tier."""
    return [extended(case) if place % one_in else case for place, case in enumerate(cases)]


def seeds(fixed: Collection[int]) -> list[Any]:
    """`tiered` parameters for a test that must pass with any seed: the fixed seeds, or as many fresh ones in `make fuzz`."""
    if fuzz_seed() is None:
        return tiered(fixed)
    source = chance()
    return tiered(source.randrange(*NEW_SEEDS) for _ in fixed)
