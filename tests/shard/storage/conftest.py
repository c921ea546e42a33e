"""The `engine` fixture, which runs a test against each storage engine."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.shard.storage.engine import Engine
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.storage.rocks import RocksEngine


@pytest.fixture(params=["memory", "rocks"])
def engine(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Engine]:
    """An empty engine, open."""
    made: Engine = MemoryEngine() if request.param == "memory" else RocksEngine.open(tmp_path / "data")
    yield made
    made.close()
