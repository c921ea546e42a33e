"""The manual states the same formulas as the code."""

import re
from pathlib import Path

from cluster.foundation.config import NodeConfig
from cluster.node.sizing import memory_bytes_max

MIB = 1 << 20
DEFAULTS = NodeConfig(node_id="n1", data_dir="data")
PAGE = " ".join((Path(__file__).parents[2] / "docs" / "sizes.md").read_text().split())


def test_the_manual_states_the_memory_formula():
    base, factor = map(int, re.search(r"memory ≤ (\d+) MiB \+ (\d+) \* cache_bytes_max", PAGE).groups())
    for cache in (8 * MIB, 1 << 40):
        assert memory_bytes_max(cache) == base * MIB + factor * cache
    assert f"With the default cache, that is {memory_bytes_max(DEFAULTS.cache_bytes_max) // MIB:,} MiB" in PAGE
