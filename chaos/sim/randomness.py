"""Independent random streams, one for each concern, all derived from the seed.

Invariant: a stream's numbers depend only on the seed and the stream's name. Removing a fault, or drawing more numbers from one
stream, leaves all others unchanged. This makes it possible to shrink a failing seed.
"""

from __future__ import annotations

import random


class Streams:
    """A set of independent, named random number generators that are derived from one seed."""

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._streams: dict[str, random.Random] = {}

    def named(self, name: str) -> random.Random:
        """The stream of this name. It is created at first use."""
        stream = self._streams.get(name)
        if stream is None:
            # `random.Random` hashes a string with SHA-512, so the stream does not depend on PYTHONHASHSEED.
            stream = self._streams[name] = random.Random(f"{self._seed}/{name}")
        return stream
