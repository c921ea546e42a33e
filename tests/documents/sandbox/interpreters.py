"""Compares outcomes between Python versions."""

from __future__ import annotations

import functools
import os
import pathlib
import re
import subprocess
import sys

REWORDED = {
    r"ZeroDivisionError: integer division or modulo by zero": "ZeroDivisionError: division by zero",
    r"ValueError: day \d+ must be in range 1\.\.\d+ for month \d+ in year \d+": "ValueError: day is out of range for month",
    r"in translatetable": "in translate table",
}
"""What Python 3.14 words differently in tracebacks, which operators read and which are no part of an outcome."""


def worded_alike(lines: list[str]) -> list[str]:
    for pattern, instead in REWORDED.items():
        lines = [re.sub(pattern, instead, line) for line in lines]
    return lines


@functools.cache
def outcomes(script: str, python: str = sys.executable, hash_seed: str = "0", digits: str = "4300") -> list[str]:
    """What a table of handlers or of random commands comes to under one interpreter: states, steps, views and patches."""
    path = str((pathlib.Path(__file__).parent / script).resolve())
    environment = {"PYTHONHASHSEED": hash_seed, "PYTHONINTMAXSTRDIGITS": digits}
    done = subprocess.run(
        [python, path], env=os.environ | environment, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()
