"""`moot testkit`: simulates a document for tests that are not in Python."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path
from typing import Annotated, Final

import typer

from cluster.cli.output import command
from cluster.python_support import require_supported_python

HERE: Final = Path()


@command
def testkit(
    path: Annotated[Path, typer.Argument(help="The project of the document, or its file.")] = HERE,  # noqa: PT028, it is no test
) -> None:
    """Answer the tests of a document that are not in Python.

    `moot-client/test` starts it. It builds the document, prints a line when it is ready, and then answers each line of JSON
    with one. It ends with its input. What the document prints goes to the standard error.

    Exit codes: 0 the input has ended. 4 the code is refused, and why.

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
