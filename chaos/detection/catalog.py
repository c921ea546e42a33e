"""The catalog of bugs that code review found, and the random samples of it."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from pathlib import Path

CATALOG = Path(__file__).with_name("faults.tsv")
SEED = 1
DRAWS = (1, 2)


@dataclass(frozen=True, slots=True)
class Fault:
    """A fixed bug.

    name: the commit of its fix, followed by a number if that commit fixed several.
    gap: what the simulator lacked to find it.
    """

    name: str
    gap: str
    summary: str


def read_catalog() -> list[Fault]:
    return [Fault(*line.split("\t")) for line in CATALOG.read_text().splitlines() if not line.startswith("#")]


def candidates(faults: list[Fault], draw: int) -> list[Fault]:
    """The faults from which a draw takes the first, in random order. Each fault is a candidate of exactly one draw."""
    return sorted((fault for fault in faults if DRAWS[_lot(fault) % len(DRAWS)] == draw), key=_lot)


def _lot(fault: Fault) -> int:
    # Unlike a shuffle, a hash depends neither on the other rows nor on the version of Python.
    return int.from_bytes(hashlib.sha256(f"{SEED} {fault.name}".encode()).digest())
