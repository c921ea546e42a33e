"""Runs consecutive seeds of one suite until one fails, and counts their outcomes."""

from __future__ import annotations

import argparse
import sys
from collections import Counter

from chaos.programs.run import SUITES


def main() -> None:
    """Run the command line."""
    parser = argparse.ArgumentParser(prog="python -m chaos.programs", description=__doc__)
    parser.add_argument("suite", choices=SUITES)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds")
    options, counts = parser.parse_args(), Counter[str]()
    for seed in range(options.seed, options.seed + options.seeds):
        try:
            counts += SUITES[options.suite](seed)
        except BaseException as error:
            error.add_note(f"To repeat: {parser.prog} {options.suite} --seed {seed}")
            raise
    sys.stdout.writelines(f"{count:8} {outcome}\n" for outcome, count in counts.most_common())


if __name__ == "__main__":
    main()
