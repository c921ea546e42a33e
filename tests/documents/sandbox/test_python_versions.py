"""The same command comes to the same outcome, state and steps under every supported Python and every hash seed."""

from __future__ import annotations

import functools
import os
import pathlib
import shutil
import subprocess
import sys

import pytest

CORPUS = "../corpus/outcomes.py"
SCRIPTS = {"handler_outcomes.py": 100, "view_outcomes.py": 300, "http_outcomes.py": 2, "random_flows.py": 50, CORPUS: 500}
"""Each with the lines that it prints at least."""
NEEDED = "msgspec, sortedcontainers, zstandard"
SUPPORTED = ("python3.11", "python3.12", "python3.13")


@functools.cache
def outcomes(script: str, python: str = sys.executable, hash_seed: str = "0", digits: str = "4300") -> list[str]:
    """What a table of handlers or of random commands comes to under one interpreter: states, steps, views and patches."""
    path = str(pathlib.Path(__file__).parent / script)
    environment = {"PYTHONHASHSEED": hash_seed, "PYTHONINTMAXSTRDIGITS": digits}
    done = subprocess.run(
        [python, path], env=os.environ | environment, capture_output=True, text=True, timeout=100, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def others() -> list[str]:
    """Interpreters beside this one: MOOT_TEST_PYTHONS (separated as PATH is), else those of the supported names on PATH."""
    named = os.environ.get("MOOT_TEST_PYTHONS")
    if named:
        return named.split(os.pathsep)
    own = f"python{sys.version_info.major}.{sys.version_info.minor}"
    return [name for name in SUPPORTED if name != own]


@pytest.mark.parametrize("script", [script for script in SCRIPTS if script != CORPUS])
def test_outcomes_do_not_depend_on_the_hash_seed_or_the_interpreters_limits(script: str) -> None:
    """Sets in hash order, and PYTHONINTMAXSTRDIGITS, would make replicas differ. test_corpus.py has the same for the corpus."""
    assert len(outcomes(script)) >= SCRIPTS[script]
    assert outcomes(script, hash_seed="4711", digits="640") == outcomes(script)


@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.parametrize("python", others())
def test_outcomes_and_steps_are_equal_under_another_python(python: str, script: str) -> None:
    found = shutil.which(python)
    if found is None:
        pytest.skip(f"{python} is not installed here; name interpreters that have {NEEDED} in MOOT_TEST_PYTHONS")
    ready = subprocess.run([found, "-c", f"import {NEEDED}"], capture_output=True, text=True, timeout=30, check=False)
    if ready.returncode != 0:
        pytest.skip(f"{python} lacks one of {NEEDED}; name interpreters that have them in MOOT_TEST_PYTHONS")
    assert outcomes(script, found) == outcomes(script)
