"""Runs the workers.ts of the project that `moot dev` serves. Its functions connect to the server like any other client."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from cluster.documents.deploy.project import split_class
from cluster.documents.deploy.project_files import saved_files
from cluster.foundation.command_errors import CommandFailed
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.workers import CONCURRENCY
from cluster.tools.projects.node_workers import SOURCES, NodeWorkers, typescript_workers

STDERR: Final = 2
"""Where the functions print, because programs parse the output of `moot dev --json`."""


class DevelopmentNodeWorkers:
    """A runner that restarts the TypeScript worker functions whenever their sources or the project's spaces change.

    url: the address of the development server.
    report: receives status and error messages.
    """

    def __init__(self, node: DevelopmentNode, url: str, report: Callable[[str], None]) -> None:
        self._node = node
        self._url = url
        self._report = report
        path = split_class(node.path)[0]
        self._root = path if path.is_dir() else path.parent
        self._seen: tuple[dict[Path, int], list[str]] | None = None
        self._stop = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()

    def look_at_files(self) -> None:
        """Start a new process if anything has changed. The previous one finishes its running calls."""
        file = typescript_workers(self._root)
        seen = None if file is None else (saved_files(self._root, SOURCES), self._node.spaces)
        if seen == self._seen:
            return
        self._seen = seen
        self._stop.set()
        if file is not None:
            self._stop = asyncio.Event()
            workers = NodeWorkers(
                file, self._node.spaces, CONCURRENCY, self._access, self._report_functions, self._report, STDERR
            )
            task = asyncio.ensure_future(self._run(workers, self._stop))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """Kill all processes."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _run(self, workers: NodeWorkers, stop: asyncio.Event) -> None:
        try:
            await workers.run(stop)
        except CommandFailed as error:
            self._report(f"cannot load the worker functions: {error}")

    async def _access(self, principal: str) -> dict[str, Any]:
        return {"url": self._url}

    def _report_functions(self, functions: Mapping[str, str]) -> None:
        for name, principal in functions.items():
            self._report(f"{name} answers for {principal}")
