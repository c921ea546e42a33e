"""Runs the @worker functions of the project that `moot dev` serves.

The functions are reloaded whenever a Python file in the project changes. They receive asks from all in-memory documents.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from cluster.client import Client
from cluster.documents.deploy.project import split_class
from cluster.documents.deploy.project_files import saved_files
from cluster.documents.handlers.context import EPOCH
from cluster.errors import ClusterError
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import DocumentId
from cluster.simulate.client import InProcessClient
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.workers.attempts import DispatchedAsk, attempt
from cluster.workers.calls import traceback_of
from cluster.workers.functions import Ask, Function
from cluster.workers.in_memory import NodeTaskBackend
from cluster.workers.ledger import Ledger
from cluster.workers.loading import forget, load, worker_files
from cluster.workers.task_backend import Step

CONCURRENCY: Final = 50


@dataclass(slots=True)
class _AskState:
    """The delivery state of one ask on the development node.

    first: when the ask was first seen.
    again: when it may be delivered next; None while a function is processing it.
    count: the number of deliveries.
    """

    first: datetime
    again: datetime | None
    count: int = 0


class DevelopmentWorkers(NodeTaskBackend):
    """A runner that dispatches the development node's open asks to the project's worker functions.

    report: receives status and error messages.
    changed: called after each operation of a worker, to refresh the UI.
    """

    def __init__(self, node: DevelopmentNode, report: Callable[[str], None], changed: Callable[[], None]) -> None:
        self._node = node
        self._changed = changed
        self.report = report
        path = split_class(node.path)[0]
        self._root = path if path.is_dir() else path.parent
        self._below = path.is_dir()
        self._seen: dict[Path, int] = {}
        self._functions: dict[str, list[Function[..., Any]]] = {}
        self._work: dict[str, _AskState] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._waiting: set[asyncio.Task[None]] = set()
        """Deferred tasks that are not due yet. They do not count against CONCURRENCY."""
        self.ledger = Ledger()
        self._random = random.Random()

    def look_at_files(self) -> None:
        """Reload the functions if a file has changed."""
        seen = saved_files(self._root, ".py", below=self._below)
        if seen == self._seen:
            return

        self._seen = seen
        before = self._functions
        self._functions = {}

        try:
            paths = worker_files(self._root, below=self._below)
            if not paths and not before:
                return
            forget(self._root)
            project = load(self._root, paths)
        except Exception as error:
            self.report(f"cannot load the worker functions: {traceback_of(error)}")
            return

        for function in project.functions:
            self._functions.setdefault(function.principal, []).append(function)
            self.report(f"{function.name} answers {function.takes.name} for {function.principal}")

    def take(self) -> None:
        """Dispatch the open asks that are due."""
        now = self.now()
        open_ids = set()
        for who, functions in self._functions.items():
            for document, asked in self._node.open_asks(who):
                open_ids.add(asked.id)
                work = self._work.setdefault(asked.id, _AskState(now, now))
                if work.again is None or work.again > now or len(self._tasks) >= CONCURRENCY:
                    continue
                work.again = None
                work.count += 1
                ask = Ask(asked.id, document, EPOCH + timedelta(milliseconds=asked.due_ms), work.count)
                self._begin(self._try(functions, DispatchedAsk(ask, msgspec.json.decode(asked.request), now - work.first)))
        self._work = {id: work for id, work in self._work.items() if id in open_ids or work.again is None}

    async def _try(self, functions: Sequence[Function[..., Any]], question: DispatchedAsk) -> None:
        try:
            await attempt(functions, question, self)
        finally:
            work = self._work.get(question.ask.id)
            if work is not None and work.again is None:
                work.again = self.now()

    def _begin(self, step: Awaitable[None]) -> None:
        task = asyncio.ensure_future(step)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # -- TaskBackend -------------------------------------------------------------------------------------------------

    def now(self) -> datetime:
        """See TaskBackend."""
        return EPOCH + timedelta(milliseconds=self._node.simulated.now_ms)

    def draw(self) -> float:
        """See TaskBackend."""
        return self._random.random()

    def client(self, who: str) -> Client:
        """See TaskBackend."""
        return InProcessClient(who, self._execute)

    def _execute(self, operation: Operation) -> Reply:
        reply = self._node.ask(operation)
        self._changed()
        return reply

    def submit(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """See NodeTaskBackend."""
        document: DocumentId = ask.document
        reply = self._execute(Operation(0, Kind.ANSWER.value, document.space, document.key, who, "", payload))
        return None if reply.failure is None else error_of(reply.failure)

    def give_back(self, ask: Ask, after: timedelta) -> None:
        """See TaskBackend."""
        if (work := self._work.get(ask.id)) is not None:
            work.again = self.now() + after

    def later(self, after: timedelta, step: Step) -> None:
        """See TaskBackend."""
        self._after(partial(asyncio.sleep, after.total_seconds()), step)

    def when_done(self, thread: Future[Any], step: Step) -> None:
        """See TaskBackend."""
        self._after(partial(asyncio.wrap_future, thread), step)

    def _after(self, wait: Callable[[], Awaitable[object]], step: Step) -> None:
        async def wait_then_step() -> None:
            await wait()
            self._begin(step())

        task = asyncio.ensure_future(wait_then_step())
        self._waiting.add(task)
        task.add_done_callback(self._waiting.discard)
