"""Fixtures that run an example document without a cluster, as a shard would, and run its chaos test with one seed."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

import pytest

import cluster.examples
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Code, Invocation, Outcome, Program, Settings
from cluster.documents.state import apply_patch
from cluster.ids import DocumentId, Principal
from cluster.pytest_plugin import RunChaos
from tests.documents.declaration.view_validation import validated_views
from tests.examples.upsets import Upset, new_code, nothing, restart
from tests.seeds import first_seed

EXAMPLES = Path(cluster.examples.__file__).parent
REPLAYED_MAX = 50
NOON_MS = 1_700_000_000_000


def principal(name: str) -> Principal:
    return Principal(name, "acme")


def _path_of(name: str | Path) -> Path:
    return EXAMPLES / f"{name}.py" if isinstance(name, str) else name


@lru_cache(maxsize=1)
def _loaded(code: bytes, settings: Settings | None) -> Program:
    """Tests of the same code follow each other, and an interpreter in WebAssembly takes seconds to compile."""
    return BundleLoader(settings).load(code)


class Deployed:
    """One document of an example.

    Every command also checks that viewers can follow it by patches. The first few also check that a second replica reaches the
    same state.

    name: an example's name, such as `tictactoe`, or the path of a document.
    """

    def __init__(self, name: str | Path, creator: str, settings: Settings | None, arguments: dict[str, Any]) -> None:
        self.program = _loaded(bundle.from_path(_path_of(name)).encode(), settings)
        self.document = DocumentId("example", "one")
        self.instance = self.program.new(self.document)
        self.index = 0
        self.outcomes: list[Outcome] = []
        self._patches: list[bytes | None] = []
        self.viewers: dict[str, tuple[Any, Any]] = {}
        created = self.run("", creator, **arguments)
        assert created.code is Code.OK, created

    def run(self, channel: str, sender: str, **arguments: Any) -> Outcome:
        payload = self.program.check(channel, json.dumps(arguments).encode())
        self.index += 1
        seed = self.index.to_bytes(32, "big")
        command = Invocation(channel, payload, principal(sender), NOON_MS + self.index * 1000, seed, self.index)
        outcome = self._run_twice(command) if self.index <= REPLAYED_MAX else self.instance.run(command)
        self.outcomes.append(outcome)
        if outcome.changes is not None:
            self._patches.append(self.instance.patch_since([outcome.changes], principal("anybody")))
        self._follow(outcome)
        return outcome

    def _run_twice(self, command: Invocation) -> Outcome:
        channel = command.channel
        replica = self.program.load(self.document, self.instance.dump()) if channel else self.program.new(self.document)
        outcome = self.instance.run(command)
        again = replica.run(command)
        assert (again.code, again.answer, again.writes, again.steps) == (
            outcome.code,
            outcome.answer,
            outcome.writes,
            outcome.steps,
        )
        assert replica.dump() == self.instance.dump()
        return outcome

    def _follow(self, outcome: Outcome) -> None:
        changes = [] if outcome.changes is None else [outcome.changes]
        for name, (projection, seen) in self.viewers.items():
            view = apply_patch(seen, json.loads(projection.advance(changes)))
            assert view == self.view(name)
            self.viewers[name] = (projection, view)

    def watch(self, *names: str) -> None:
        """From now on, check that these principals can follow by patches."""
        for name in names:
            self.viewers[name] = (self.instance.projection(principal(name)), self.view(name))

    def answer(self, channel: str, sender: str, **arguments: Any) -> Any:
        outcome = self.run(channel, sender, **arguments)
        assert outcome.code is Code.OK, (outcome.code, outcome.answer, outcome.error)
        return json.loads(outcome.answer)

    def refusal(self, channel: str, sender: str, **arguments: Any) -> str:
        """Run a command that must be refused and change nothing. Returns the name of the refusal."""
        before = self.instance.dump()
        outcome = self.run(channel, sender, **arguments)
        assert outcome.code is Code.REFUSED, (outcome.code, outcome.answer, outcome.error)
        assert self.instance.dump() == before
        return str(json.loads(outcome.answer)["name"])

    def view(self, who: str) -> Any:
        return json.loads(self.instance.view(principal(who)))

    def patches(self) -> list[Any]:
        """The patches of all commands with changes, for documents that look the same to everybody."""
        return [json.loads(patch) for patch in self._patches if patch is not None]


@pytest.fixture(autouse=True)
def views_match_their_schema() -> Iterator[None]:
    with validated_views():
        yield


@pytest.fixture
def deploy() -> Callable[..., Deployed]:
    def make(name: str | Path, creator: str = "alice", settings: Settings | None = None, **arguments: Any) -> Deployed:
        return Deployed(name, creator, settings, arguments)

    return make


@pytest.fixture
def chaos(chaos: RunChaos, request: pytest.FixtureRequest) -> RunChaos:
    """Runs one seed, which `make fuzz` varies, unless --moot-seed asks for others."""
    if not request.config.getoption("--moot-seed"):
        chaos.first, chaos.runs = first_seed(), 1
    return chaos


@pytest.fixture(params=["nothing", "restart", "new code"])
def upset(request: pytest.FixtureRequest, tmp_path: Path) -> Upset:
    """Each thing that flows must outlive."""
    return {"nothing": nothing, "restart": restart, "new code": partial(new_code, tmp_path)}[request.param]
