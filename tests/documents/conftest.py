"""Fixtures that deploy source code, send messages to a document and inspect the outcomes, as a shard would."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.new_code import deployable
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Code, Invocation, Outcome, Settings
from cluster.ids import DocumentId, Principal
from tests.counting import count_lines
from tests.stored_bundles import stored


def loaded(
    source: str,
    settings: Settings | None = None,
    *,
    name: str = "document",
    entry: str = "",
    format: int | None = bundle.FORMAT,
) -> DocumentProgram:
    """The program of a source, as a node loads it. The format None stands for stored code of format 6 without the marker."""
    files = bundle.from_source(source, name=name, entry=entry)
    return BundleLoader(settings).load(stored(files, format or 6, pinned=format is not None).encode())


def deployed(source: str, entry: str = "") -> DocumentProgram:
    """Like `loaded`, with the checks that only a new deployment must pass."""
    files = bundle.from_source(source, name="document", entry=entry)
    return deployable(BundleLoader().load(files.encode()))


def loaded_from(path: Path, settings: Settings | None = None) -> DocumentProgram:
    """The same of a file or a folder."""
    return BundleLoader(settings).load(bundle.from_path(path).encode())


def handler_source(body: str, top: str = "", result: str = "None") -> str:
    """The source of a document whose only handler, `go`, runs these statements."""
    return (
        "from cluster import Command, Document, OrderedSet, Record, Refused, Table, Text, anyone, field, on, read\n"
        + textwrap.dedent(top)
        + "\nclass Stage(Document):\n    gate = anyone\n    title: str = field.public('before')\n"
        + f"    @on.message\n    def go(self, ctx: Command) -> {result}:\n        self.title = 'after'\n"
        + textwrap.indent(textwrap.dedent(body).strip(), " " * 8)
        + "\n"
    )


class Stage:
    """One document of a deployed source, with the log of the commands that it received."""

    def __init__(self, source: str, settings: Settings | None = None, *, format: int | None = bundle.FORMAT) -> None:
        self.program = loaded(textwrap.dedent(source), settings, format=format)
        self.instance = self.program.new(DocumentId("stage", "one"))
        self.index = 0

    def run(self, channel: str, sender: str = "alice", now_ms: int = 1_700_000_000_000, **arguments: Any) -> Outcome:
        """Check and run one command at the next index."""
        payload = self.program.check(channel, json.dumps(arguments).encode())
        self.index += 1
        seed = self.index.to_bytes(32, "little")
        return self.instance.run(Invocation(channel, payload, Principal(sender, "acme"), now_ms, seed, self.index))

    def create(self, **arguments: Any) -> Outcome:
        return self.run("", **arguments)

    def fire(self, channel: str, payload: bytes, sender: Principal, now_ms: int = 1_700_000_000_000) -> Outcome:
        """What a shard does at apply with a command that no client sends. Raises what `expect` raises."""
        self.instance.expect(channel, payload, sender, now_ms)
        self.index += 1
        return self.instance.fire(Invocation(channel, payload, sender, now_ms, self.index.to_bytes(32, "little"), self.index))

    def answer(self, channel: str, **arguments: Any) -> Any:
        """The answer of a command that must succeed."""
        outcome = self.run(channel, **arguments)
        assert outcome.code is Code.OK, (outcome.code, outcome.answer, outcome.error)
        return json.loads(outcome.answer)

    def view(self, who: str = "alice") -> Any:
        return json.loads(self.instance.view(Principal(who, "acme")))


@pytest.fixture
def lines_run() -> Callable[[Callable[[], object]], int]:
    """How many lines of Python a call runs: its cost, without a clock."""
    return count_lines


@pytest.fixture(scope="module")
def staged_programs() -> list[DocumentProgram]:
    """The programs that `stage` has loaded for a test module. While one is alive, its source is not compiled again."""
    return []


@pytest.fixture
def stage(staged_programs: list[DocumentProgram]) -> Callable[..., Stage]:
    """Deploys a source and creates a document of it."""

    def make(source: str, settings: Settings | None = None, **arguments: Any) -> Stage:
        made = Stage(source, settings)
        staged_programs.append(made.program)
        created = made.create(**arguments)
        assert created.code is Code.OK, created
        return made

    return make


@pytest.fixture
def handler(stage: Callable[..., Stage]) -> Callable[..., Outcome]:
    """Runs statements as the body of one handler."""

    def run(body: str, settings: Settings | None = None, top: str = "", result: str = "None") -> Outcome:
        made = stage(handler_source(body, top, result), settings)
        before = made.instance.dump()
        outcome = made.run("go")
        if outcome.code is not Code.OK:
            assert made.instance.dump() == before
        return outcome

    return run
