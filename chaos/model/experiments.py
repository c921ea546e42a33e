"""The configurations in which the model is checked, and the code that checks one. It needs Spin and a C compiler."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

MODEL = Path(__file__).with_name("custody.pml")


@dataclass(frozen=True, slots=True)
class Experiment:
    """A variant of the rule, and the bounds within which all of its runs are explored. See `custody.pml`.

    is_quick: whether it takes only seconds.
    """

    rule: str
    faults: int
    moves: int
    splits: int = 1
    nodes: int = 4
    history: bool = True
    is_quick: bool = True

    @property
    def should_hold(self) -> bool:
        """Whether this is the real rule. The others show that the model's assertions can fail."""
        return self.rule == "CUSTODY"


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of an experiment.

    violation: the assertion that failed, or empty if all hold.
    steps: a shortest sequence of steps that leads to the violation, if the experiment should fail.
    """

    violation: str
    states: int
    steps: list[str]


EXPERIMENTS = {
    "one-fault": Experiment("CUSTODY", faults=1, moves=2),
    "two-faults": Experiment("CUSTODY", faults=2, moves=1, is_quick=False),
    "three-faults": Experiment("CUSTODY", faults=3, moves=1, history=False, is_quick=False),
    "five-nodes": Experiment("CUSTODY", faults=1, moves=2, nodes=5, is_quick=False),
    "timer-only": Experiment("TIMER_ONLY", faults=0, moves=1),
    "majority": Experiment("MAJORITY", faults=0, moves=1),
    "retired-witness": Experiment("RETIRED_WITNESS", faults=0, moves=2),
    "retired-mute": Experiment("RETIRED_MUTE", faults=1, moves=2, splits=0),
    "expires-anyway": Experiment("EXPIRES_ANYWAY", faults=0, moves=1),
}


def check(experiment: Experiment) -> Result:
    """Explore all states of an experiment, or stop at the first violation."""
    bounds = {name.upper(): int(getattr(experiment, name)) for name in ("faults", "moves", "splits", "nodes", "history")}
    defines = [f"-D{name}={value}" for name, value in {"RULE": experiment.rule, **bounds}.items()]
    with tempfile.TemporaryDirectory() as directory:

        def run(*command: str) -> str:
            return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=True).stdout

        # Backdate the copy: Spin prints a warning before the steps if the model and its trail date from the same second.
        os.utime(shutil.copy(MODEL, directory), (0, 0))
        run("spin", *defines, "-a", MODEL.name)
        search = "-O1" if experiment.should_hold else "-DBFS"
        run("cc", "-w", "-DSAFETY", "-DNOREDUCE", "-DNOBOUNDCHECK", search, "-o", "pan", "pan.c")
        output = run("./pan", "-n", "-w20" if experiment.is_quick else "-w24")
        violation, states = re.search(r"pan:1: (.*)", output), re.search(r"(\S+) states, stored", output)
        if states is None or "too small" in output or "out of memory" in output:
            raise RuntimeError(f"the search is incomplete:\n{output}")
        trail = run("spin", *defines, "-T", "-B", "-t", MODEL.name) if violation else ""
    return Result(violation[1] if violation else "", int(float(states[1])), trail.partition("spin:")[0].splitlines())
