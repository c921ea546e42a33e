"""Tests `moot chaos soak` with real processes."""

from pathlib import Path

import pytest

from chaos.live.soak.library import LIBRARY_MIX
from chaos.live.soak.records import Sample, load
from chaos.live.soak.run import run_soak
from chaos.live.soak.verdict import judge
from chaos.live.soak.workload import MIX


@pytest.mark.slow
@pytest.mark.extended
def test_a_short_run_verifies_its_writes_but_is_inconclusive(tmp_path: Path) -> None:
    records = load(run_soak(tmp_path / "soak", 25, 40, lambda: None))
    verdict = judge(records)
    assert verdict.reasons == ["the run is too short to judge growth, which takes 30 minutes"]
    assert verdict.faults > 0
    assert verdict.verified > 0
    assert {kind for each in records if isinstance(each, Sample) for kind in each.latencies_ms} == MIX.keys()


@pytest.mark.slow
@pytest.mark.extended
def test_a_short_run_at_real_size_stays_within_the_formulas(tmp_path: Path) -> None:
    records = load(run_soak(tmp_path / "soak", 25, 20, lambda: None, cache_bytes_max=8 << 20))
    verdict = judge(records)
    assert verdict.reasons == ["the run is too short to judge growth, which takes 30 minutes"]
    assert {each.subject for each in verdict.peaks} == {"n1", "n2", "n3", "r1", "r2"}
    assert {kind for each in records if isinstance(each, Sample) for kind in each.latencies_ms} >= LIBRARY_MIX.keys()
