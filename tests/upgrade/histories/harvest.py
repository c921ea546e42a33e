"""A pytest plugin that runs inside a release, and records the histories of the documents that its tests simulate.

It uses only what the test kits of all releases have in common. `RECORDING` in the environment names the file to write.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterator
from inspect import signature
from pathlib import Path
from typing import Any, Final

import pytest

from cluster import pytest_plugin
from cluster.errors import ClusterError
from cluster.ids import DocumentId
from cluster.replay.verify import Replay
from cluster.simulate.node import SYSTEM_SPACE, SimulatedNode
from tests.upgrade.histories import recordings
from tests.upgrade.histories.recordings import History

COMMANDS_MAX: Final = 200
PAYLOAD_BYTES_MAX: Final = 100_000
"""The limits of a history that is not a probe's. A longer one takes time and space, and mostly repeats itself."""
OMITTED_FIXTURES: Final = frozenset({"chaos", "deploy", "monkeypatch"})
"""Tests with these parameters do not use the test kit, or change the release's code."""

_USED: Final[defaultdict[SimulatedNode, dict[DocumentId, None]]] = defaultdict(dict)
"""The documents that the running test has addressed, in order."""
_HISTORIES: Final[dict[str, History]] = {}
_SEEN: Final[set[tuple[str, ...]]] = set()
"""Each handler and result code that a recorded history has."""
_PROGRAMS: Final[dict[str, Any]] = {}


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    pluginmanager.register(pytest_plugin)  # by its name, pytest would find the entry point of the current code


def pytest_configure() -> None:
    submit = SimulatedNode.submit

    def note_and_submit(node: SimulatedNode, stream: int, operations: list[Any], grants: list[Any]) -> None:
        for operation in operations:
            if operation.key and operation.space != SYSTEM_SPACE:
                _USED[node][DocumentId(operation.space, operation.key)] = None
        submit(node, stream, operations, grants)

    SimulatedNode.submit = note_and_submit


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    items[:] = [
        item
        for item in items
        if OMITTED_FIXTURES.isdisjoint(signature(item.function).parameters) and not item.get_closest_marker("extended")
    ]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Iterator[None]:
    try:
        yield
        histories = [node.history(document) for node, documents in _USED.items() for document in documents]
    finally:
        _USED.clear()

    for number, history in enumerate(each for each in histories if each["commands"]):
        name = f"{item.path.stem}::{item.name} {number}"
        if item.path.parent.name == "probes":
            problem = _add_steps(history)
            assert not problem, f"the release does not replay its own history: {problem}"
            _HISTORIES[name] = history
        elif _is_short(history) and not _calls(history) <= _SEEN and not _add_steps(history):
            _SEEN.update(_calls(history))
            _HISTORIES[name] = history


def pytest_sessionfinish(exitstatus: int) -> None:
    if exitstatus == pytest.ExitCode.OK:
        recordings.write(Path(os.environ["RECORDING"]), _HISTORIES)


def _is_short(history: History) -> bool:
    commands = history["commands"]
    return len(commands) <= COMMANDS_MAX and sum(len(row["payload"]) for row in commands) <= PAYLOAD_BYTES_MAX


def _calls(history: History) -> set[tuple[str, ...]]:
    return {(row["code_hash"], row["kind"], row["channel"], row["code"]) for row in history["commands"]}


def _add_steps(history: History) -> str:
    """Add the steps of each command. Returns why the release does not replay the history with a verified chain, if so.

    A test may have changed limits that are not logged, or started from an imported state.
    """
    replay = Replay(history)
    replay._programs = _PROGRAMS
    try:
        replay.begin()
        for row in history["commands"]:
            row["steps"] = replay.step(row).steps
    except ClusterError as error:
        return str(error)
    replay.close()
    if replay.verdict.differences:
        return str(replay.verdict.differences[0])
    return "" if history["whole"] and replay.live.chain.hex() == history["chain"] else "the hash chain differs"
