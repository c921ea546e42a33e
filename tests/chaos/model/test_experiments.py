"""Runs the quick experiments of the custody model. `python -m chaos.model` runs all of them."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from chaos.model.experiments import EXPERIMENTS, check

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not (shutil.which("spin") and shutil.which("cc")), reason="needs Debian's spin and gcc"),
]
QUICK = {name: experiment for name, experiment in EXPERIMENTS.items() if experiment.is_quick}


@pytest.mark.extended
@pytest.mark.parametrize("name", [name for name, experiment in QUICK.items() if experiment.should_hold])
def test_the_rule_holds(name):
    result = check(QUICK[name])
    assert not result.violation, "\n".join(result.steps)
    assert result.states > 100_000, "the model has lost most of its steps"


@pytest.mark.extended
@pytest.mark.parametrize("name", [name for name, experiment in QUICK.items() if not experiment.should_hold])
def test_a_weaker_rule_destroys_a_needed_copy(name):
    result = check(QUICK[name])
    assert "assertion violated" in result.violation
    assert result.steps[-1] in ("a retired copy is destroyed", "a retired copy expires")


def test_the_steps_are_reported_even_if_the_search_takes_no_time(monkeypatch):
    run, start = subprocess.run, time.time()

    def run_instantly(command, *, cwd, **options):
        result = run(command, cwd=cwd, **options)
        for trail in Path(cwd).glob("*.trail"):
            os.utime(trail, (start, start))
        return result

    monkeypatch.setattr(subprocess, "run", run_instantly)
    steps = check(EXPERIMENTS["timer-only"]).steps
    assert steps[0] == "the shard splits"
    assert steps[-1] == "a retired copy is destroyed"
