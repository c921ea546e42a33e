"""Tests for `moot bench strangers`: unfinished requests neither inflate a node's memory nor block other visitors."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.bench.strangers import GROWTH_MIB_MAX, KINDS, OVER_HTTP1, bench_strangers


@pytest.mark.extended
async def test_unauthenticated_clients_cost_little_and_block_no_visitor(tmp_path: Path) -> None:
    kinds = (await bench_strangers(tmp_path, lambda text: None, seconds=0.7))["kinds"]
    assert list(kinds) == [*KINDS, *OVER_HTTP1]
    for name, row in kinds.items():
        assert row["begun"] or name == "nothing"
        assert row["visits"], name
        assert not row["unanswered"], (name, row["first_unanswered"])
        assert row["mib"] <= GROWTH_MIB_MAX, name
