"""Tests that the histories that the releases recorded replay with the same outcomes, steps and hash chain."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.upgrade.histories import recordings
from tests.upgrade.histories.replays import first_difference
from tests.upgrade.release import ROOT, packed

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::DeprecationWarning")]


def recording(name):
    return recordings.read(recordings.RECORDED / f"{name}{recordings.SUFFIX}")


@pytest.mark.parametrize("path", recordings.replayable(), ids=lambda path: path.name.removesuffix(recordings.SUFFIX))
def test_every_history_replays(path: Path) -> None:
    histories, programs = recordings.read(path), {}
    differences = {name: first_difference(history, programs) for name, history in histories.items()}
    assert histories
    assert {name: difference for name, difference in differences.items() if difference} == {}


@pytest.mark.parametrize(
    ("change", "difference"),
    [
        (lambda history: history["commands"][1].update(answer="1"), "instead of 1"),
        (lambda history: history["commands"][1].update(steps=-1), "steps instead of -1"),
        (lambda history: history.update(chain="00"), "the hash chain differs"),
    ],
    ids=["answer", "steps", "chain"],
)
def test_a_difference_is_noticed(change, difference: str) -> None:
    history = recording("0.1.0-probes")["state::probe_records 0"]
    change(history)
    assert difference in first_difference(history, {})


def test_every_release_has_recorded_its_histories() -> None:
    wanted = {f"{release.version}-{kind}{recordings.SUFFIX}" for release in packed() for kind in ("programs", "probes")}
    assert wanted <= {path.name for path in recordings.replayable()}, "run python -m tests.upgrade.histories.record"


@pytest.mark.extended
def test_the_histories_take_the_old_side_of_nearly_all_branches() -> None:
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-m", "tests.upgrade.histories.measurement"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
