"""Runs the model's experiments, and exits with 1 if one has an unexpected outcome."""

from __future__ import annotations

import argparse
import sys

from chaos.model.experiments import EXPERIMENTS, check


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m chaos.model", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"any of {', '.join(EXPERIMENTS)}; all by default")
    names = parser.parse_args().names or list(EXPERIMENTS)
    if unknown := [name for name in names if name not in EXPERIMENTS]:
        parser.error(f"unknown experiment {unknown[0]}")
    status = 0
    for name in names:
        result = check(EXPERIMENTS[name])
        verdict = f"{name}: {result.violation or 'holds'} ({result.states:,} states)"
        print(verdict, *result.steps, sep="\n    ", flush=True)
        status |= EXPERIMENTS[name].should_hold == bool(result.violation)
    return status


if __name__ == "__main__":
    sys.exit(main())
