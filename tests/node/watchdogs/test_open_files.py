"""Tests for a node with few file descriptors: it reserves some for itself, and reports failed measurements as unknown."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import shutil
import subprocess
import sys
from dataclasses import fields
from pathlib import Path

import psutil
import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaos.live.processes import until
from cluster.client import connect
from cluster.errors import ClusterError
from cluster.node.monitoring.resource_usage import ResourceUsage, measure
from cluster.node.watchdogs.open_files import divide
from cluster.tools.local.ports import choose_ports
from tests.cli.terminal import environment

pytestmark = pytest.mark.slow

FILES = 256


@given(st.integers(min_value=64, max_value=1 << 30))
def test_the_file_descriptor_budgets_leave_a_sixth_spare(limit: int) -> None:
    shares = divide(limit)
    assert sum(getattr(shares, field.name) for field in fields(shares)) <= limit * 5 / 6


def test_what_cannot_be_measured_is_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    monkeypatch.setattr(shutil, "disk_usage", refuse)
    monkeypatch.setattr(psutil, "virtual_memory", refuse)
    for measurement in ("memory_info", "num_fds"):
        monkeypatch.setattr(psutil.Process, measurement, refuse)
    assert measure(str(tmp_path)) == ResourceUsage(None, None, None, None)


def start_node(folder: Path, **ports: int) -> subprocess.Popen[bytes]:
    """One node in a process that may open few files. The soft limit is lower still: the node raises it."""
    start = f"ulimit -n {FILES}; ulimit -Sn 64; exec {sys.executable} -m cluster node start --init --node-id n1 --data-dir data"
    variables = environment(**{f"MOOT_{name.upper()}": str(port) for name, port in ports.items()})
    with (folder / "log").open("wb") as log:
        return subprocess.Popen(["sh", "-c", start], cwd=folder, env=variables, stdout=log, stderr=log)


async def test_exceeding_the_socket_limit_does_not_crash_the_node(tmp_path: Path) -> None:
    client, peer, gossip = choose_ports(1, 3)[0]
    node = start_node(tmp_path, client_port=client, peer_port=peer, gossip_port=gossip)
    opened: list[asyncio.StreamWriter] = []
    try:

        async def serves() -> bool:
            with contextlib.suppress(ClusterError):
                async with connect(f"127.0.0.1:{client}", principal="alice@acme", open_timeout_ms=2_000):
                    return True
            assert node.poll() is None, (tmp_path / "log").read_text()
            return False

        await until(serves, "the node serves")
        for port in (client, peer, gossip):
            for _ in range(FILES):
                _, writer = await asyncio.open_connection("127.0.0.1", port)
                opened.append(writer)
        await until(serves, "the node serves clients beside silent sockets")
        assert len(os.listdir(f"/proc/{node.pid}/fd")) < FILES
        said = (tmp_path / "log").read_text()
        assert f"open file limit is {FILES}," in said
        assert "Too many open files" not in said
    finally:
        for writer in opened:
            writer.close()
        node.kill()
        node.wait()
