"""Runs `moot worker` for the project in the working directory while `moot up` runs in the foreground."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

from cluster.cli.project.worker import GRACE_S
from cluster.documents.deploy.project import is_project
from cluster.foundation.import_alias import PACKAGE
from cluster.tools.local.local_cluster import LocalCluster, environment_of_children
from cluster.tools.projects.node_workers import typescript_workers
from cluster.workers.loading import worker_files

END_S: Final = GRACE_S + 5


def has_workers(folder: Path) -> bool:
    """Whether a directory is a Moot project with worker functions.

    Other directories are not searched, as they may be large.
    """
    return is_project(folder) and bool(typescript_workers(folder) or worker_files(folder))


@contextlib.asynccontextmanager
async def project_workers(local: LocalCluster, report: Callable[[str], None]) -> AsyncIterator[None]:
    """Run the project's worker functions, if any, while the block runs.

    Workers restart when a file changes, and finish their current calls on exit. `report` receives each line of their output.
    """
    if not has_workers(Path()):
        yield
        return
    options = ["--reload", "--until-stdin-closes", "--data", str(local.folder)]
    environment = environment_of_children()
    environment["PYTHONPATH"] += os.pathsep + os.pathsep.join(filter(None, sys.path))
    # -P: a project file could shadow one of Moot's modules
    command = (sys.executable, "-P", "-m", PACKAGE, "worker", ".", *options)
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=STDOUT, env=environment)
    assert process.stdin is not None, "stdin is a pipe"
    assert process.stdout is not None, "stdout is a pipe"
    reading = asyncio.ensure_future(_pass_on(process.stdout, report))
    try:
        yield
    finally:
        process.stdin.close()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), END_S)
        if process.returncode is None:
            process.kill()
        await reading


async def _pass_on(lines: asyncio.StreamReader, report: Callable[[str], None]) -> None:
    """Forward each line to `report`. A line longer than the reader's buffer is split."""
    while not lines.at_eof():
        try:
            line = await lines.readuntil()
        except asyncio.LimitOverrunError as error:
            line = await lines.read(error.consumed)
        except asyncio.IncompleteReadError as error:
            line = error.partial
        if line:
            report(line.decode(errors="replace").rstrip("\n"))
