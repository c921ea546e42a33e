"""Runs the cases of one search, in a copy of the source, and exits with a nonzero code at the first failure.

    python -m chaos.detection.worker PATCH JOURNAL SEARCH [CASE]

A case is a seed or a pytest node ID. Cases that are already in the journal are skipped.
"""

from __future__ import annotations

import os
import resource
import sys
from itertools import count
from pathlib import Path

from chaos.detection.checkout import PROOF
from chaos.detection.journal import Journal
from chaos.detection.schedule import SEARCHES
from chaos.detection.undo import Undo, read_undo

FIRST_SEED = 77_000_000
"""The start of a range in which no seed is pinned."""
MEMORY_BYTES_MAX = 4 << 30
"""A restored bug may allocate without end."""


def passes(undo: Undo, journal: Journal, search: str, case: str = "") -> bool:
    """Run a search, one of its cases, or the proof. The imports are local because they count against the budget."""
    target = undo.proof if search == PROOF else next(each.tests or search for each in SEARCHES if each.name == search)
    without = () if search == PROOF else undo.without
    if target.startswith("tests"):
        from chaos.detection.generated import Selection, fuzz_arguments, run_tests

        if search != PROOF:
            os.environ["FUZZ_SEED"] = str(FIRST_SEED)
        arguments = fuzz_arguments() if target == "tests" and not case else [case or target]
        return run_tests(arguments, Selection(journal, undo.files, without))
    from chaos.detection.simulation import run_seeds, suite_named

    seeds = [1] if search == PROOF else [int(case)] if case else count(FIRST_SEED)
    return run_seeds(suite_named(target), seeds, journal, without)


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, resource.getrlimit(resource.RLIMIT_DATA)[1]))
    sys.exit(not passes(read_undo(Path(sys.argv[1])), Journal(Path(sys.argv[2])), *sys.argv[3:]))
