"""Tests that the simulated disk injects only corruption that a store can detect."""

from __future__ import annotations

import random

from chaos.sim.disk import Disk
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family


class Places(random.Random):
    """Chooses the places that a test names."""

    def __init__(self, *places: int) -> None:
        super().__init__(0)
        self.places = list(places)

    def sample(self, population: object, k: int) -> list[int]:  # type: ignore[override]
        return self.places


def stored(disk: Disk, key: bytes, body: bytes) -> None:
    batch = Batch()
    batch.put(Family.RECORDS, key, keys.seal(Family.RECORDS, key, body))
    disk.write(batch)


def test_a_misdirected_value_never_returns_to_its_own_key() -> None:
    """It would be an old state with a right checksum: a replica would go on from it."""
    disk = Disk(lambda *_: None)
    stored(disk, b"a", b"old")
    stored(disk, b"b", b"other")
    assert disk.misdirect(Family.RECORDS, Places(1, 0)) == b"b"
    stored(disk, b"a", b"new")
    assert disk.misdirect(Family.RECORDS, Places(0, 1)) is None
    value = disk.peek(Family.RECORDS, b"a")
    assert value is not None
    assert keys.unseal(Family.RECORDS, b"a", value) == b"new"
