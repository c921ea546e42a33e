"""Tests for growing a secure cluster: one node creates the secrets, and the output of `moot node invite` starts the next."""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.cli.terminal import COMMANDS, called, environment, own_ports, until

WITHIN_S = 60
MORE = ["--disk-free-bytes-min", "0"]


@contextlib.contextmanager
def node(folder: Path, arguments: Sequence[str], stdin: str = "") -> Iterator[Path]:
    """Run `moot ARGUMENTS`, which starts a node, and stop it at the end. Its log is in the file that is returned."""
    log = folder / f"{time.monotonic_ns()}.log"
    given = log.with_suffix(".stdin")
    given.write_text(stdin)
    with given.open() as read, log.open("wb") as output:
        child = COMMANDS.start(arguments, folder, environment(), read.fileno(), output.fileno(), output.fileno())
    try:
        yield log
    finally:
        os.kill(child.pid, signal.SIGINT)
        until(child.poll, lambda code: code is not None, WITHIN_S)


@pytest.fixture(name="first")
def first_node(tmp_path: Path) -> Iterator[Path]:
    """The data directory of a node that runs and began a secure cluster."""
    begins = ["node", "start", "--node-id", "n1", "--data-dir", "n1", "--init", "--secure", *MORE, *own_ports()]
    with node(tmp_path, begins):
        yield tmp_path / "n1"


@pytest.mark.extended
def test_the_printed_command_starts_and_restarts_the_next_node(tmp_path: Path, first: Path) -> None:
    def invited() -> str:
        done = called("--node-data", str(first), "node", "invite", cwd=tmp_path)
        return done.out if done.code == 0 else ""

    said, _, command = until(invited).partition(" | moot ")
    own = {"NAME": "n2", "DIR": "n2", "ADDRESS": "127.0.0.1"}
    arguments = [own.get(word, word) for word in shlex.split(command)] + MORE + own_ports()
    for stdin in (said.removeprefix("echo ") + "\n", ""):
        with node(tmp_path, arguments, stdin) as log:
            until(log.read_text, lambda text: "connected to n1" in text)
            assert said.split()[1] not in log.read_text()
    keys = {name: called("secrets", "status", "--data-dir", name, "--json", cwd=tmp_path).json for name in ("n1", "n2")}
    assert keys["n1"]["secrets"] == keys["n2"]["secrets"]
    assert keys["n1"]["node_key"] != keys["n2"]["node_key"]
