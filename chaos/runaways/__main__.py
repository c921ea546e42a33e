"""Prints the neighbours' longest waits in the simulator, in full budgets: `python -m chaos.runaways [TRIGGER ...]`."""

from __future__ import annotations

import argparse
import sys

from chaos.checkers.violation import Violation
from chaos.runaways.bundles import LANGUAGES
from chaos.runaways.cells import cells
from chaos.runaways.recipes import PROBES
from chaos.runaways.simulation import measure
from chaos.runaways.triggers import TRIGGERS


def main() -> int:
    """Measure the chosen cells. Returns 1 if one of them fails."""
    parser = argparse.ArgumentParser(prog="python -m chaos.runaways", description=__doc__)
    parser.add_argument("triggers", nargs="*", metavar="TRIGGER", help=", ".join(TRIGGERS))
    parser.add_argument("--language", action="append", default=[], choices=LANGUAGES)
    parser.add_argument("--runs", action="append", default=[], type=int)
    parser.add_argument("--nodes", default=3, type=int)
    options = parser.parse_args()
    try:
        chosen = cells(options.triggers, options.language, options.runs)
    except ValueError as error:
        parser.error(str(error))
    print(f"{'':44}", *(f"{name:>6}" for name in PROBES), "elapsed", "  ran", sep="  ")
    failed = 0
    for cell in chosen:
        try:
            result = measure(cell, options.nodes)
        except Violation as violation:
            print(f"{cell!s:44}  FAILED: {violation}")
            failed += 1
            continue
        waits = (f"{wait:{max(len(name), 6)}.2f}" for name, wait in result.waits.items())
        print(
            f"{cell!s:44}",
            *waits,
            f"{result.elapsed:7.2f}",
            f"{result.ran:5}",
            result.problem and f"FAILED: {result.problem}",
            sep="  ",
        )
        failed += bool(result.problem)
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
