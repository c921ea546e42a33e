"""What `moot chaos sim` prints about a sweep. tests/chaos/sim tests the simulator itself."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.sim.run import Outcome
from tests.cli.terminal import called


@pytest.mark.parametrize("options", [(), ("--coverage",)])
def test_rare_events_are_listed_only_on_request(
    options: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    passed = Outcome(1, "", "", 100, 1000.0, 0.0, "trace", faults={"leader_crash": 2}, marks={"elections": 3})
    monkeypatch.setattr("chaos.sim.batch.run", lambda scenario: passed)
    shown = called("chaos", "sim", "--seeds", "1", "--jobs", "1", *options, cwd=tmp_path).out
    assert "faults   2 leader crash\nreached  1 of " in shown
    assert "0 of 1 seed failed" in shown
    assert ("elections" in shown) == ("never met" in shown) == bool(options)
