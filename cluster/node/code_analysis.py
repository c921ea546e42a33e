"""Analyses document code in a thread while the loop keeps serving.

The thread and the loop share the GIL. The loop reacquires it after each system call, so the thread must yield quickly.
`SWITCH_S` bounds the loop's wait, unless the thread is inside a single long call.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, TypeVar

from cluster.documents.deploy.analysis import analyse
from cluster.documents.deploy.bundle import decode
from cluster.documents.deploy.loader import Loadable, is_loaded
from cluster.errors import ClusterError
from cluster.errors.obstacles import DocumentNotReady
from cluster.foundation.frozen_heap import drop_frames
from cluster.foundation.logs import log_event
from cluster.node.core.deploy.analyses import AnalysedLoader
from cluster.node.loop import NodeLoop
from cluster.node.native_code import NativeCode

SWITCH_S: Final = 0.0005
"""A tenth of Python's default switch interval."""
PATIENCE_S: Final = 8.0
"""Below the client timeout of ten seconds."""
_log = logging.getLogger(__name__)
Result = TypeVar("Result")


class CodeAnalysis:
    """The background analyser of the bundles that the node core needs to load.

    loader: the node core's loader, which lists the bundles to analyse.
    native: the compiler for WebAssembly modules.
    """

    def __init__(self, loop: NodeLoop, loader: AnalysedLoader, native: NativeCode) -> None:
        self.loader = loader
        self._native = native
        self._loop = loop
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="code analysis")
        self._tasks: set[asyncio.Task[None]] = set()
        loop.on_turn.append(self.begin)
        sys.setswitchinterval(SWITCH_S)

    def begin(self) -> None:
        """Start analysing the bundles that were requested since the last call."""
        for code_hash, bundle in self.loader.take_wanted().items():
            task = asyncio.create_task(self._analyse(code_hash, bundle))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _analyse(self, code_hash: bytes, bundle: bytes) -> None:
        analysis: Loadable | ClusterError = bundle
        if not is_loaded(code_hash):
            try:
                analysis = await self._prepare(code_hash, bundle)
            except ClusterError as error:
                drop_frames(error)
                analysis = error
            except Exception:
                _log.exception(
                    "cannot analyse code %(code)s", log_event("code_not_analysed", code=code_hash.hex())
                )  # the error recurs for the caller that loads the bundle
        self.loader.store_result(code_hash, analysis)
        self._loop.on_analysed(code_hash)

    async def _prepare(self, code_hash: bytes, bundle: bytes) -> Loadable:
        """Do the slow part of loading a bundle. Raises InvalidBundle or TooLarge."""
        run = partial(asyncio.get_running_loop().run_in_executor, self._thread)
        files = await run(decode, bundle)
        if files.manifest:
            return await self._native.compile(files, code_hash)
        return await run(analyse, bundle)

    async def run_long(self, work: Callable[[], Result]) -> Result:
        """Call `NodeLoop.run_long` for work that may need code, and retry once the code is analysed.

        Raises CodeMissing after `PATIENCE_S`. The analysis continues, so the caller can retry.
        """
        until = asyncio.get_running_loop().time() + PATIENCE_S
        while True:
            try:
                return self._loop.run_long(work)
            except DocumentNotReady:
                self.begin()
                if not self._tasks:
                    raise  # the bundle has not reached this node yet
                left_s = until - asyncio.get_running_loop().time()
                if left_s <= 0:
                    raise
                await asyncio.wait(self._tasks, timeout=left_s, return_when=asyncio.FIRST_COMPLETED)

    def stop(self) -> None:
        """Cancel pending analyses. The thread exits after finishing its current bundle."""
        for task in self._tasks:
            task.cancel()
        self._thread.shutdown(wait=False, cancel_futures=True)
