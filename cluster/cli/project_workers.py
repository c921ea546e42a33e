"""Runs `moot worker` for the project in the working directory while `moot up` shows a cluster."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import tomllib
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

from cluster.cli.worker import GRACE_S
from cluster.local.local_cluster import LocalCluster, environment_of_children
from cluster.other_name import PACKAGE
from cluster.text_files import text_of
from cluster.workers.loading import worker_files

END_S: Final = GRACE_S + 5


def has_workers(folder: Path) -> bool:
    """Whether a folder is a project, by its pyproject.toml, and has functions with @worker. Other folders may be large."""
    try:
        tool = tomllib.loads(text_of((folder / "pyproject.toml").read_bytes())).get("tool", {})
    except (OSError, ValueError):
        return False
    return "moot" in tool and bool(worker_files(folder))


@contextlib.asynccontextmanager
async def project_workers(local: LocalCluster, told: Callable[[str], None]) -> AsyncIterator[None]:
    """Run the functions of the project here, if there are some. They begin again when a file changes. told: gets each line that
    they print. At the end they finish what they have begun.
    """
    if not has_workers(Path()):
        yield
        return
    options = ["--reload", "--until-stdin-closes", "--data", str(local.folder)]
    environment = environment_of_children()
    environment["PYTHONPATH"] += os.pathsep + os.pathsep.join(filter(None, sys.path))
    command = (sys.executable, "-P", "-m", PACKAGE, "worker", ".", *options)  # -P: a file here may have the name of our modules
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=STDOUT, env=environment)
    assert process.stdin is not None, "it is a pipe"
    assert process.stdout is not None, "it is, too"
    reading = asyncio.ensure_future(_pass_on(process.stdout, told))
    try:
        yield
    finally:
        process.stdin.close()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), END_S)
        if process.returncode is None:
            process.kill()
        await reading


async def _pass_on(lines: asyncio.StreamReader, told: Callable[[str], None]) -> None:
    """A line that is longer than the reader's buffer comes as several."""
    while not lines.at_eof():
        try:
            line = await lines.readuntil()
        except asyncio.LimitOverrunError as error:
            line = await lines.read(error.consumed)
        except asyncio.IncompleteReadError as error:
            line = error.partial
        if line:
            told(line.decode(errors="replace").rstrip("\n"))
