"""A benchmark of the CPU time that a runaway handler gets for its budget: `python -m tests.documents.sandbox.benchmark`.

It runs the handlers of `test_budget.py` and prints the slowest first. An outlier is an operation that is charged too few steps.
"""

from __future__ import annotations

import time

from tests.documents.conftest import Stage, handler_source
from tests.documents.sandbox.endless_code import WITHOUT_END, imports_and_body


def cpu_seconds(name: str) -> float:
    """The CPU time of one call of a handler, without the time to compile it."""
    top, body = imports_and_body(name)
    stage = Stage(handler_source(body, top))
    stage.create()
    started = time.process_time()
    stage.run("go")
    return time.process_time() - started


def main() -> None:
    for seconds, name in sorted(((cpu_seconds(name), name) for name in WITHOUT_END), reverse=True):
        print(f"{seconds:6.2f} s  {name}")


if __name__ == "__main__":
    main()
