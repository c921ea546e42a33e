"""The random bytes of a simulated node whose run is compared with another."""

from __future__ import annotations

from collections import defaultdict
from random import Random

from cluster.documents.seeds import SEED_BYTES, with_ids_of


class Entropy:
    """A source of random bytes that gives document code the values of its own seed, but repeats the IDs of a baseline run.

    Two runs with different seeds then differ only in what `ctx.random` and `ctx.new_id` return.
    """

    def __init__(self, seed: int, random: Random, baseline: Entropy | None) -> None:
        self._seed = seed
        self._random = random
        self._drawn: defaultdict[int, list[bytes]] = defaultdict(list)
        """All results so far, by size."""
        self._baseline = {} if baseline is None or baseline._seed == seed else baseline._drawn

    def __call__(self, size: int) -> bytes:
        own = self._random.randbytes(size)
        number = len(self._drawn[size])
        baseline = self._baseline.get(size, [])
        self._drawn[size].append(own)
        if number >= len(baseline):
            return own
        return with_ids_of(own, baseline[number]) if size == SEED_BYTES else baseline[number]
