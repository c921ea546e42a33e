"""Helpers that run `moot` commands in a subprocess (`moot`) or, faster, in the current process (`called`)."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, TypeVar
from unittest.mock import patch

from typer.testing import CliRunner

from cluster.cli.app import app
from cluster.tools.local.launcher import Launcher
from cluster.tools.local.ports import choose_ports
from cluster.tools.rpc import calls, gateways
from tests.harness.shared_meter import meter_left_to_nodes

ROOT = Path(__file__).parents[2]
TIMEOUT_S = 90
COLUMNS = "200"
"""The width of the terminal, so that no sentence is wrapped that a test looks for."""

COMMANDS = Launcher()
"""Each worker imports the commands once."""

T = TypeVar("T")


def own_ports() -> list[str]:
    """Options of `moot node start`. With the default ports a node would meet those of other tests."""
    client, peer, gossip = choose_ports(1, 3)[0]
    return ["--client-port", str(client), "--peer-port", str(peer), "--gossip-port", str(gossip)]


@dataclass(frozen=True, slots=True)
class Finished:
    """The exit code and the output of a command."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        """The one JSON value that --json promises."""
        return json.loads(self.out)


def environment(**more: str) -> dict[str, str]:
    """The environment for a command: without MOOT_*, with this checkout on the path and a fixed width of the terminal.

    If the command is pytest, it loads only the plugins that are named. Those of this checkout's own tests take longer to import
    than pytest itself.
    """
    kept = {name: value for name, value in os.environ.items() if not name.startswith("MOOT_")}
    own = {"PYTHONPATH": str(ROOT), "COLUMNS": COLUMNS, "NO_COLOR": "1", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return {**kept, **own, **more}


def moot(*arguments: str, cwd: Path, stdin: str = "", **variables: str) -> Finished:
    """Run `moot ARGUMENTS` in a process of its own until it ends."""
    with ExitStack() as files:
        given, out, err = (files.enter_context(TemporaryFile("w+")) for _ in range(3))
        given.write(stdin)
        given.seek(0)
        child = COMMANDS.start(
            arguments,
            cwd,
            environment(**{"XDG_CONFIG_HOME": str(cwd / ".config"), **variables}),
            *(file.fileno() for file in (given, out, err)),
        )
        deadline = time.monotonic() + TIMEOUT_S
        while (code := child.poll()) is None:
            if time.monotonic() >= deadline:
                os.kill(child.pid, signal.SIGKILL)
            time.sleep(0.01)
        out.seek(0)
        err.seek(0)
        done = Finished(code, out.read(), err.read())
    assert code != -signal.SIGKILL, f"it did not end: {arguments}\n{done.out}\n{done.err}"
    assert "Traceback" not in done.err, done.err
    return done


def called(*arguments: str, cwd: Path, stdin: str = "", **variables: str) -> Finished:
    """Run `moot ARGUMENTS` in this process, which saves the start of an interpreter.

    Do not call it in an event loop, because commands run their own. If a node runs in this process, a command that runs
    document code needs `tests.cli.companion` instead.
    """
    kept: dict[str, str | None] = {name: None for name in os.environ if name.startswith("MOOT_")}
    kept |= {"XDG_CONFIG_HOME": str(cwd / ".config"), "COLUMNS": COLUMNS}
    with contextlib.chdir(cwd), meter_left_to_nodes():
        done = CliRunner().invoke(app, arguments, input=stdin, env={**kept, **variables})
    if done.exception is not None and not isinstance(done.exception, SystemExit):
        raise done.exception
    assert "Traceback" not in done.stderr, done.stderr
    return Finished(done.exit_code, done.stdout, done.stderr)


@contextlib.contextmanager
def patience() -> Iterator[None]:
    """Questions of this process wait for each node that is there. Commands go on without a node after a second or two, and a
    busy machine stands still for longer.
    """
    call = calls._call

    async def wait(place: calls.NodeRoute, module: Any, service: str, method: str, fields: Any, timeout_s: float) -> Any:
        return await call(place, module, service, method, fields, max(timeout_s, TIMEOUT_S))

    with (
        patch.object(calls, "_call", wait),
        patch.object(gateways, "SLOWER_S", TIMEOUT_S),
        patch("cluster.cli.cluster_calls.OPEN_TIMEOUT_MS", 20_000),
    ):
        yield


def until(ask: Callable[[], T], holds: Callable[[T], object] = bool, timeout_s: float = 60) -> T:
    """Repeat a command, or another question, until its answer holds. Fails with the last answer when the time is up."""
    deadline = time.monotonic() + timeout_s
    while not holds(answer := ask()):
        assert time.monotonic() < deadline, answer
        time.sleep(0.1)
    return answer


def finished(folder: Path, *arguments: str) -> str:
    """Run Python in a folder. Returns the output, and fails unless the exit code is 0."""
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=folder,
        env=environment(),
        capture_output=True,
        text=True,
        timeout=110,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Warning" not in done.stderr + done.stdout
    return done.stdout
