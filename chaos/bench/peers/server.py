"""A server of another project as a process, for as long as an `async with` block runs."""

from __future__ import annotations

import os
import subprocess
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import psutil

from chaos.live.processes import until
from cluster.local.ports import HOST

QUIET: Final = {"DO_NOT_TRACK": "1", "RESTATE_DISABLE_TELEMETRY": "true", "RESTATE_LOGGING": "ERROR"}
"""Environment of all servers: they tell nobody that they run, and write nothing for each request."""
FOREIGN: Final = ("ETCD", "RESTATE")
"""Variables that begin so are settings for other servers on this machine."""


class ServerFailed(Exception):
    """A server ended, or it listens where it must not. The message has the end of its log."""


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
            start_new_session=True,  # as the nodes of Moot: Linux shares processors between sessions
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
    """A process that has begun to listen at all these ports, while the `async with` block runs.

    folder: gets its log. cwd: its working directory, if that is another one. settings: environment variables.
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
