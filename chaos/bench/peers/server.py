"""Runs a third-party server as a subprocess for the duration of an `async with` block."""

from __future__ import annotations

import os
import subprocess
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import psutil

from chaos.live.processes import until
from cluster.tools.local.ports import HOST

QUIET: Final = {"DO_NOT_TRACK": "1", "RESTATE_DISABLE_TELEMETRY": "true", "RESTATE_LOGGING": "ERROR"}
"""The environment of all servers, which disables telemetry and per-request logging."""
FOREIGN: Final = ("ETCD", "RESTATE")
"""The prefixes of inherited environment variables to drop, because they configure other servers on this machine."""


class ServerFailed(Exception):
    """An error for a third-party server that exited, failed to set up, or listens on an address other than loopback."""


def _begin(folder: Path, command: Sequence[str], variables: Mapping[str, str], log: Path) -> subprocess.Popen[bytes]:
    kept = {name: text for name, text in os.environ.items() if not name.startswith(FOREIGN)}
    with log.open("ab") as output:
        return subprocess.Popen(
            command,
            cwd=folder,
            env={**kept, **QUIET, **variables},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,  # like Moot's nodes, because Linux divides CPU time between sessions
        )


@asynccontextmanager
async def server(
    folder: Path,
    command: Sequence[str],
    ports: Sequence[int],
    *,
    cwd: Path | None = None,
    settings: Mapping[str, str] | None = None,
) -> AsyncIterator[subprocess.Popen[bytes]]:
    """Start a server, wait until it listens on all `ports`, and kill it at the end of the `async with` block.

    folder: the directory for its log, and its default working directory.
    settings: additional environment variables.
    """
    name = Path(command[0]).name
    log = folder / f"{name}.log"
    process = _begin(cwd or folder, command, settings or {}, log)

    async def listens() -> bool:
        if process.poll() is not None:
            raise ServerFailed(f"{name} exited with {process.returncode}: {log.read_text(errors='replace')[-300:].strip()}")
        try:
            sockets = psutil.Process(process.pid).net_connections("tcp")
        except psutil.NoSuchProcess:  # it has just exited
            return False
        found = {each.laddr for each in sockets if each.status == psutil.CONN_LISTEN}
        if abroad := [address for address in found if address.ip != HOST]:
            raise ServerFailed(f"{name} listens at {abroad[0].ip}:{abroad[0].port}, which others can reach")
        return {address.port for address in found} >= set(ports)

    try:
        await until(listens, f"{name} listens at {ports}")
        yield process
    finally:
        process.kill()
        process.wait()
