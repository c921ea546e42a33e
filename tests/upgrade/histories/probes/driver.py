"""Deploys probes with the test kit of the release that runs.

A probe is a program that aims at rules of bundle formats. Its test only sends commands and expects nothing, because the
release's results are the expectation.
"""

from __future__ import annotations

import os
import tempfile
import textwrap
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest

from cluster import Refused
from cluster.errors import BudgetExceeded, HandlerFailed, HandlerRefused, PermissionDenied
from cluster.simulate.importing import load

ANN: Final = "ann@acme"
RELEASE: Final = int(os.environ["RELEASE"].split(".")[1])
"""The minor version of the release that runs. Up to 0.8, it is also the newest bundle format."""
NEWEST: Final = RELEASE if 5 <= RELEASE <= 8 else None
"""The pin that selects the release's newest rules, if it needs one."""
HEAD: Final = """
from datetime import timedelta
from cluster import Blob, Command, Document, Event, Maybe, OrderedSet, Principal, Record, Refused, Request, Response
from cluster import Table, Tally, Text, anyone, field, on, read
"""
_FOLDER: Final = tempfile.TemporaryDirectory()


def releases(first: int, last: int = RELEASE) -> pytest.MarkDecorator:
    """Limit a probe to the releases whose minor versions are in this range."""
    return pytest.mark.skipif(not first <= RELEASE <= last, reason="the probe is for other releases")


def written(files: Mapping[str, str]) -> Path:
    """Write files into a new folder."""
    folder = Path(tempfile.mkdtemp(dir=_FOLDER.name))
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(textwrap.dedent(text))
    return folder


def program(source: str, *, pin: int | None = NEWEST, name: str = "") -> Any:
    """Load a document class.

    pin: the format that the code pins.
    name: the class, if the source has several.
    """
    comment = f'# moot: edition = "0.{pin}"\n' if pin else ""
    folder = written({"probe.py": comment + HEAD + textwrap.dedent(source)})
    return load(folder / f"probe.py{name and ':'}{name}")


def start(source: str, **options: Any) -> tuple[Any, Any]:
    """Create a document, and return its simulation and a visitor."""
    document = program(source, **options).simulate(by=ANN)
    return document, document.visitor(ANN)


def attempt(call: Callable[..., object], *arguments: Any, **named: Any) -> None:
    """Send a command that is logged, whatever its outcome."""
    with suppress(Refused, HandlerRefused, HandlerFailed, BudgetExceeded, PermissionDenied):
        call(*arguments, **named)


def evaluate(cases: str, module: str = "", members: str = "", *, pin: int | None = NEWEST) -> None:
    """Run each line of `cases` as a message, in a document of its own class with these members.

    A line has statements, separated by `; `. The last is an expression, whose text is the answer. If the statements raise, the
    answer is the error's class and text, unless the line starts with `!`, which lets the error end the command.
    """
    lines = textwrap.dedent(cases).strip().splitlines()
    handlers = "".join(_handler(number, line) for number, line in enumerate(lines))
    body = textwrap.indent(f"gate = anyone\n{textwrap.dedent(members)}\n{handlers}", " " * 4)
    _, ann = start(f"{textwrap.dedent(module)}\nclass Probe(Document):\n{body}", pin=pin)
    for number in range(len(lines)):
        attempt(ann.send, f"case_{number}")


def _handler(number: int, line: str) -> str:
    *statements, result = line.removeprefix("!").split("; ")
    body = "\n".join([*statements, f"return str({result})"])
    if not line.startswith("!"):
        body = f"try:\n{textwrap.indent(body, '    ')}\nexcept Exception as failure:\n    return repr(failure) + str(failure)"
    return f"@on.message\ndef case_{number}(self, ctx: Command) -> str:\n{textwrap.indent(body, '    ')}\n"
