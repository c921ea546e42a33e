"""Tests that `make fuzz` finds a planted failure, which can then be reproduced."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

import pytest

from tests.harness.nested import Project
from tests.harness.replay import PYTEST, Replay

FUZZ = (sys.executable, "-m", "tests.harness.fuzz")

PLANTED = """
import pytest
from hypothesis import given, strategies
from tests.seeds import first_seed, seeds

FIRST = first_seed()

def next_seed():
    return FIRST + 1

@pytest.fixture
def seeded():
    return next_seed()

def test_unseeded(): pass

def test_through_a_fixture(seeded): pass

@given(strategies.integers())
def test_property(number): pass

@pytest.mark.parametrize("seed", seeds([7]))
def test_planted(seed):
    assert seed == 7
"""

ENDLESS = """
import threading
from tests.seeds import first_seed

def test_endless():
    first_seed()
    threading.Event().wait()
"""


@pytest.mark.slow
@pytest.mark.extended
def test_a_failure_is_reported_and_reproduces(tmp_path: Path) -> None:
    project = Project(tmp_path)
    project.write("test_planted.py", PLANTED)
    fuzzed = project.run(*FUZZ, "--minutes=10", "--rounds=2", "--numprocesses=1", "--dist=loadfile")
    assert fuzzed.returncode == 1, fuzzed.stdout
    commands = [line for line in fuzzed.stdout.splitlines() if line.startswith("FUZZ_SEED=")]
    assert len({command.split()[0] for command in commands}) == 2, "each round has its own seed"
    planted = shlex.split(commands[-1])[-1].partition("::")[2]
    assert project.results().keys() == {"test_through_a_fixture", "test_property", planted}

    replayed = project.run("sh", "-c", commands[-1].replace(PYTEST, f'"{sys.executable}" -m pytest'))
    assert replayed.returncode == pytest.ExitCode.TESTS_FAILED, replayed.stdout
    assert project.results().keys() == {planted}


@pytest.mark.extended
def test_the_deadline_interrupts_a_round_without_failing_it(tmp_path: Path) -> None:
    project = Project(tmp_path)
    project.write("test_endless.py", ENDLESS)
    fuzzed = project.run(*FUZZ, "--minutes=0.05")
    assert fuzzed.returncode == 0, fuzzed.stdout
    assert fuzzed.stdout.endswith("fuzz: no failures\n")


def test_a_replay_quotes_the_name_of_its_test() -> None:
    test = "tests/test_a.py::test_b[it's #1 $HOME]"
    assert shlex.split(str(Replay(12, test)), comments=True) == ["FUZZ_SEED=12", "PYTHONHASHSEED=12", PYTEST, test]
