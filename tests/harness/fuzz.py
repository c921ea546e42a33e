"""The driver of `make fuzz`: runs pytest in rounds, each with a fresh seed, until the time is up.

Arguments that it does not know go to pytest. It exits with 1 if a test failed.
"""

from __future__ import annotations

import argparse
import os
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence

import pytest

from tests.harness.replay import Replay, seed_variables

SEED_LIMIT = 1 << 32
"""The limit of PYTHONHASHSEED."""
SHUTDOWN_S = 60
"""The time that an interrupted pytest has to tear down its fixtures and print its failures."""


def run_round(seed: int, arguments: Sequence[str], seconds: float) -> tuple[int | None, list[Replay]]:
    """Run pytest with one seed. Returns its exit code, or None if the deadline or Ctrl-C ended it, and the failed tests."""
    with tempfile.NamedTemporaryFile("r") as failures:
        command = [sys.executable, "-m", "pytest", f"--fuzz-round={failures.name}", *arguments]
        # In its own session, pytest gets exactly one SIGINT, from here, even after Ctrl-C.
        with subprocess.Popen(command, env=os.environ | seed_variables(seed), start_new_session=True) as process:
            try:
                code = process.wait(seconds)
            except (subprocess.TimeoutExpired, KeyboardInterrupt):
                code = None
                _interrupt(process)
        return code, [Replay(seed, test) for test in dict.fromkeys(failures.read().splitlines())]


def _interrupt(process: subprocess.Popen[bytes]) -> None:
    process.send_signal(signal.SIGINT)
    try:
        process.wait(SHUTDOWN_S)
    except (subprocess.TimeoutExpired, KeyboardInterrupt):
        os.killpg(process.pid, signal.SIGKILL)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--minutes", type=float, required=True, help="interrupt the running round after this time")
    parser.add_argument("--rounds", type=int, default=sys.maxsize, help="stop earlier, after this many rounds")
    options, arguments = parser.parse_known_args()
    # A background job inherits an ignored SIGINT, and pytest would inherit it from here.
    signal.signal(signal.SIGINT, signal.default_int_handler)

    deadline = time.monotonic() + options.minutes * 60
    failures: list[Replay] = []
    code = None
    for number in range(1, options.rounds + 1):
        seed = secrets.randbelow(SEED_LIMIT)
        print(f"\nfuzz: round {number}, seed {seed}", flush=True)
        code, failed = run_round(seed, arguments, deadline - time.monotonic())
        failures += failed
        if code not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED) or time.monotonic() >= deadline:
            break

    if failures:
        print("\nfuzz: each line reproduces a failure.", *failures, sep="\n")
        return pytest.ExitCode.TESTS_FAILED
    if code == pytest.ExitCode.NO_TESTS_COLLECTED:
        print("\nfuzz: no selected test depends on the seed")
    elif not code:
        print("\nfuzz: no failures")
    return code or pytest.ExitCode.OK


if __name__ == "__main__":
    sys.exit(main())
