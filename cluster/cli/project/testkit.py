"""`moot testkit`: simulates a document for tests that are not in Python."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path
from typing import Annotated, Final

import typer

from cluster.cli.output import command
from cluster.foundation.python_support import require_supported_python

HERE: Final = Path()


@command
def testkit(
    path: Annotated[Path, typer.Argument(help="Project directory or source file of the document.")] = HERE,  # noqa: PT028, it is no test
) -> None:
    """Run the simulator as a backend for document tests written in other languages.

    The JavaScript test library `moot-client/test` starts this command. The command builds the document, prints a line when it
    is ready, and then responds to each JSON line on stdin with one on stdout. It exits when stdin closes. The document's own
    output goes to stderr.

    Exit codes: 0 stdin was closed. 4 the code is rejected (the reasons are printed).

    Example: moot testkit tally
    """
    require_supported_python()
    from cluster.simulate.importing import load
    from cluster.simulate.kit import TestKit

    answers = sys.stdout
    with contextlib.redirect_stdout(sys.stderr):
        kit = TestKit(load(path))
        print('{"ok":"ready"}', file=answers, flush=True)
        for line in sys.stdin.buffer:
            print(kit.answer(line).decode(), file=answers, flush=True)
