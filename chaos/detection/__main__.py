"""Undo a random sample of fixes, one at a time, and count how many the simulator and the generated tests detect.

Exit codes: 0 done, whatever the rate. 1 --verify rejected a patch. 2 the measurement is impossible.
"""

from __future__ import annotations

import argparse
import compileall
import signal
import sys
import textwrap
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial
from pathlib import Path
from typing import TypeVar

from chaos.detection.catalog import DRAWS, SEED, Fault, candidates, read_catalog
from chaos.detection.checkout import Checkout
from chaos.detection.results import Result, resume, summary
from chaos.detection.trial import Confirmation, confirm, search_for
from chaos.detection.undo import CannotMeasure, Undo, sample

T = TypeVar("T")


def _run_trials(
    source: Checkout,
    undos: Sequence[Undo],
    jobs: int,
    trial: Callable[[Undo, Checkout, Checkout], T],
    on_result: Callable[[Undo, T], None],
) -> None:
    """Run a trial for each patch, on copies of one snapshot of the source."""

    def run(undo: Undo) -> T:
        with control.copy(undo) as undone:
            return trial(undo, undone, control)

    for undo in undos:
        source.git("apply", "--check", undo.path)
    for package in ("chaos", "cluster", "tests"):  # otherwise each copy would spend its budget on compiling
        compileall.compile_dir(source.root / package, quiet=2)
    with source.copy() as control, ThreadPoolExecutor(jobs) as pool:
        try:
            futures = {pool.submit(run, undo): undo for undo in undos}
            for future in as_completed(futures):
                on_result(futures[future], future.result())
        finally:
            source.stopping.set()
            pool.shutdown(cancel_futures=True)


def _verify(source: Checkout, undos: Sequence[Undo], jobs: int) -> int:
    verified: list[bool] = []

    def report(undo: Undo, confirmation: Confirmation) -> None:
        verified.append(confirmation.shows_bug)
        print(undo.path.stem, "verified by" if confirmation.shows_bug else "REJECTED by", undo.proof)
        print(textwrap.indent(confirmation.evidence, "    "), flush=True)

    _run_trials(source, undos, jobs, confirm, report)
    print(f"verified {sum(verified)} of {len(verified)}")
    return int(not all(verified))


def _measure(source: Checkout, undos: dict[Fault, Undo], jobs: int, budget_s: float, output: Path) -> int:
    measurement = resume(output, source.git("describe", "--always", "--dirty", "--abbrev=12"), budget_s)

    def report(undo: Undo, result: Result) -> None:
        measurement.results[result.fault] = result
        measurement.save(output)
        print(result, flush=True)

    left = [undo for fault, undo in undos.items() if fault.name not in measurement.results]
    _run_trials(source, left, jobs, partial(search_for, budget_s=budget_s), report)
    print(f"\ncommit {measurement.commit}, {budget_s:g} s for each bug, saved in {output}")
    print(*summary(list(undos), measurement.results), sep="\n")
    return 0


def _select(draw: int, only: Sequence[str]) -> dict[Fault, Undo]:
    drawn = sample(candidates(read_catalog(), draw))
    if unknown := set(only) - {fault.name for fault, undo in drawn.items() if not undo.obsolete}:
        raise CannotMeasure(f"draw {draw} has no patch for {min(unknown)}")
    print(f"draw {draw} with seed {SEED}")
    for fault, undo in drawn.items():
        if undo.obsolete:
            print(f"{fault.name} is replaced by the next bug: {undo.obsolete}")
    return {fault: undo for fault, undo in drawn.items() if not undo.obsolete and (not only or fault.name in only)}


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser("python -m chaos.detection", description=__doc__)
    parser.add_argument("--draw", type=int, choices=DRAWS, required=True, help="the sample")
    parser.add_argument("--verify", action="store_true", help="only check that each patch fails its regression test")
    parser.add_argument("--only", nargs="+", default=[], metavar="BUG", help="run only these bugs of the sample")
    parser.add_argument("--seconds", type=int, default=300, help="the time for each bug (default: 300)")
    parser.add_argument("--jobs", type=int, default=2, help="the number of bugs at a time (default: 2)")
    parser.add_argument("--output", type=Path, help="the results to save and resume (default: build/detection-DRAW.json)")
    options = parser.parse_args(arguments)
    if min(options.seconds, options.jobs) < 1:
        parser.error("--seconds and --jobs must be at least 1")
    source = Checkout(Path(__file__).parents[2], threading.Event())
    try:
        undos = _select(options.draw, options.only)
        if options.verify:
            return _verify(source, list(undos.values()), options.jobs)
        output = options.output or source.root / "build" / f"detection-{options.draw}.json"
        return _measure(source, undos, options.jobs, options.seconds, output)
    except CannotMeasure as error:
        print(error, file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 128 + signal.SIGINT


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGHUP):  # workers have their own sessions, and would outlive this process
        if signal.getsignal(number) is signal.SIG_DFL:
            signal.signal(number, signal.default_int_handler)
    sys.exit(main(sys.argv[1:]))
