"""A pytest plugin that kills the processes that tests leave behind after a timeout, a crash of their worker, or Ctrl-C.

Nodes run in their own sessions and outlive their parents, so neither process groups nor the process tree find them. Instead,
each pytest process exports a unique tag, which all its descendants inherit. A tag extends the tag of the parent process.
"""

from __future__ import annotations

import os
import uuid
from contextlib import suppress

import psutil
import pytest
from xdist.workermanage import WorkerController

OWNER = "PYTEST_PROCESS_OWNER"
"""The environment variable that holds the tag."""

_TAG = pytest.StashKey[str]()


def pytest_configure(config: pytest.Config) -> None:
    name = config.workerinput["workerid"] if hasattr(config, "workerinput") else uuid.uuid4().hex
    os.environ[OWNER] = config.stash[_TAG] = f"{os.environ.get(OWNER, '')}{name}/"


def pytest_testnodedown(node: WorkerController) -> None:
    _kill(f"{node.config.stash[_TAG]}{node.gateway.id}/")


def pytest_unconfigure(config: pytest.Config) -> None:
    if tag := config.stash.get(_TAG, None):
        _kill(tag)


def kill_started_by_test(item: pytest.Item) -> None:
    """Kill the processes that the body of a test started. Those of fixtures survive, because later tests may share them."""
    _kill(item.config.stash[_TAG], f"{item.nodeid} (call)")


def _kill(tag: str, test: str | None = None) -> None:
    found: set[psutil.Process] = set()
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            environment = process.environ()
            if environment.get(OWNER, "").startswith(tag) and test in (None, environment.get("PYTEST_CURRENT_TEST")):
                found.update([process, *process.children(recursive=True)])
    for process in found:
        with suppress(psutil.Error):
            process.kill()
