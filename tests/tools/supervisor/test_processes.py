"""Tests `moot node start --processes` with real nodes."""

import os
import random
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import psutil
import pytest

from cluster import health
from cluster.errors import DirectoryInUse
from cluster.tools.local.ports import SEARCH_PORTS, is_free
from cluster.tools.supervisor.directory import MachineDirectory
from tests.cli.terminal import TIMEOUT_S, called, environment, until

pytestmark = pytest.mark.slow


@contextmanager
def supervisor(data: Path, port: int, processes: int, stderr: int | None = None) -> Iterator[psutil.Popen]:
    """Run a secure machine, and wait until its shared port and all of its nodes serve."""
    flags = f"--processes {processes} --client-port {port} --peer-port {port + 1} --gossip-port {port + 2}"
    command = f"-m cluster node start --init --secure --node-id a --disk-free-bytes-min 0 --until-stdin-closes {flags}"
    with psutil.Popen(
        [sys.executable, *command.split()],
        env=environment(MOOT_DATA_DIR=str(data), MOOT_SHUTDOWN_DELAY_MS="600000"),
        stdin=subprocess.PIPE,
        stderr=stderr,
    ) as process:
        until(lambda: not any(health.check(f"127.0.0.1:{port + 10 * number}") for number in range(processes + 1)))
        yield process


@contextmanager
def stalled_log() -> Iterator[int]:
    """Yield a full pipe that nobody reads."""
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    with open(reading), open(writing, "w"):
        with suppress(BlockingIOError):
            while True:
                os.write(writing, bytes(4096))
        os.set_blocking(writing, True)
        yield writing


def is_unlocked(data: Path) -> bool:
    try:
        MachineDirectory(data).close()
    except DirectoryInUse:
        return False
    return True


def test_a_machine_leaves_no_orphans_grows_and_stops_gracefully(tmp_path: Path) -> None:
    data = tmp_path / "a"
    port = until(lambda: random.Random().choice(SEARCH_PORTS), lambda first: all(map(is_free, range(first, first + 21))))
    with supervisor(data, port, 1) as process:
        process.kill()
    until(lambda: is_unlocked(data))
    with stalled_log() as log, supervisor(data, port, 2, log) as process:
        nodes = process.children()
        assert len(nodes) == 2
        until(lambda: all(any(each.laddr.port == port for each in node.net_connections()) for node in nodes))
        until(lambda: called("--node-data", str(data), "nodes", cwd=tmp_path), lambda done: "a.2" in done.out)
        for each in (process, *nodes):
            each.send_signal(signal.SIGHUP)
        process.terminate()
        for address in (f"127.0.0.1:{port + 10 * number}" for number in (1, 2)):
            until(partial(health.check, address), lambda trouble: "HTTP 503" in trouble)
        assert called("--node-data", str(data), "nodes", cwd=tmp_path).code == 0, "the nodes serve during the delay"
        process.send_signal(signal.SIGINT)
        assert process.wait(TIMEOUT_S) == 0
    assert not any(node.is_running() for node in nodes)
