"""Runs clients for code without asyncio: in one event loop, which has a thread of its own. See `cluster.sync`.

- Any thread may use a client, also several at a time.
- Ctrl-C ends the wait, and not what was sent.
- A client that nobody has any more is closed, and so are all when the interpreter ends. Watches and listings that were left
  early end too.
- A process that was forked has clients of its own. Those of the other process raise ForkedProcess there.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import os
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from typing import Any, Final, Generic, ParamSpec, Self, TypeVar

from cluster.client.channel import check_process, generation
from cluster.client.own_loop import WrongLoop

ENDING_S: Final = 2.0
"""How long the interpreter waits at its end for clients that are still open."""

P = ParamSpec("P")
T = TypeVar("T")
InnerT = TypeVar("InnerT")
StepT = TypeVar("StepT")


class Background:
    """An event loop in a thread of its own."""

    def __init__(self) -> None:
        self._generation = generation()
        self._loop = asyncio.new_event_loop()
        self._open: set[AbstractAsyncContextManager[Any]] = set()
        self._ending: set[asyncio.Future[Any]] = set()
        """Tasks that nobody waits for. The event loop alone would not keep them."""
        self._thread = threading.Thread(target=self._run, name="moot-client", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        async def finish() -> None:
            left = asyncio.all_tasks() - {asyncio.current_task()}
            for task in left:
                task.cancel()
            await asyncio.gather(*left, return_exceptions=True)
            await self._loop.shutdown_asyncgens()

        self._loop.run_forever()
        self._loop.run_until_complete(finish())
        self._loop.close()

    def wait(self, work: Coroutine[Any, Any, T], timeout_s: float | None = None) -> T:
        """Run a coroutine in the loop, and wait for it. If the wait ends early, so does the coroutine.

        Raises TimeoutError, ForkedProcess, or WrongLoop in the thread of the loop.
        """
        try:
            self._check()
            future = asyncio.run_coroutine_threadsafe(work, self._loop)
        except BaseException:
            work.close()
            raise
        try:
            return future.result(timeout_s)
        except BaseException:
            future.cancel()
            raise

    @property
    def is_forked(self) -> bool:
        """Whether this is another process, which was forked later."""
        return self._generation != generation()

    def _check(self) -> None:
        check_process(self._generation)
        if threading.get_ident() == self._thread.ident:
            raise WrongLoop("a function that the client itself has called cannot wait for the client")

    def later(self, begin: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        """Run a coroutine, and do not wait. The garbage collector calls this, in any thread and at any time."""

        def run() -> None:
            task = asyncio.ensure_future(begin())
            self._ending.add(task)
            task.add_done_callback(self._ending.discard)

        if not self.is_forked:
            with contextlib.suppress(RuntimeError):  # the loop has ended
                self._loop.call_soon_threadsafe(run)

    async def enter(self, opening: AbstractAsyncContextManager[T]) -> T:
        """Open a client. It ends with the interpreter, if not before."""
        opened = await opening.__aenter__()
        self._open.add(opening)
        return opened

    async def leave(self, opening: AbstractAsyncContextManager[Any]) -> None:
        """Close a client, unless that has happened."""
        if opening in self._open:
            self._open.remove(opening)
            await opening.__aexit__(None, None, None)

    def end(self) -> None:
        """Close all clients, and end the thread."""

        async def close_all() -> None:
            await asyncio.gather(*map(self.leave, list(self._open)), return_exceptions=True)

        with contextlib.suppress(TimeoutError):
            asyncio.run_coroutine_threadsafe(close_all(), self._loop).result(ENDING_S)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(ENDING_S)


class _Process:
    """What this process has. lock: held while the background begins."""

    background: Background | None = None
    lock = threading.Lock()


def _forget() -> None:
    """This process was forked: the thread is in the other one, and somebody there may hold the lock."""
    _Process.background, _Process.lock = None, threading.Lock()


def _end() -> None:
    """The interpreter ends. Functions of the application that run at its end may still use clients, because they come first."""
    if _Process.background is not None:
        _Process.background.end()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget)
atexit.register(_end)


def background() -> Background:
    """That of this process. It begins with the first client."""
    with _Process.lock:
        if _Process.background is None:
            _Process.background = Background()
        return _Process.background


class Opened:
    """An open client. It is closed when nobody has it any more, or anything that was made with it."""

    def __init__(self, background: Background, opening: AbstractAsyncContextManager[Any], client: object) -> None:
        self.background = background
        self.client = client
        self._opening = opening
        weakref.finalize(self, background.later, lambda: background.leave(opening)).atexit = False

    def close(self) -> None:
        """Close it now."""
        self.background.wait(self.background.leave(self._opening))


def opened(opening: AbstractAsyncContextManager[T]) -> tuple[T, Opened]:
    """Open a client for asyncio."""
    own = background()
    client = own.wait(own.enter(opening))
    return client, Opened(own, opening, client)


class Blocking(Generic[InnerT]):
    """Something of a client, whose methods wait. inner: the same for asyncio."""

    __slots__ = ("__weakref__", "_inner", "_opened")

    def __init__(self, inner: InnerT, opened: Opened) -> None:
        self._inner = inner
        self._opened = opened

    def __repr__(self) -> str:
        return repr(self._inner)

    def _wait(self, work: Coroutine[Any, Any, T], timeout_s: float | None = None) -> T:
        return self._opened.background.wait(work, timeout_s)

    def _call(self, function: Callable[P, T], *given: P.args, **named: P.kwargs) -> T:
        """Call a function in the event loop."""

        async def call() -> T:
            return function(*given, **named)

        return self._wait(call())

    def _iterate(self, source: AsyncIterator[T]) -> Iterator[T]:
        """The same for `for`. When the loop is left early, the source ends."""
        over: Any = object()

        async def step() -> T:
            return await anext(source, over)

        try:
            while (found := self._wait(step())) is not over:
                yield found
        finally:
            if hasattr(source, "aclose"):
                self._opened.background.later(source.aclose)


class BlockingClient(Blocking[InnerT], Generic[InnerT]):
    """A client, which can be closed."""

    __slots__ = ()

    def close(self) -> None:
        """End the session. Open operations fail, and watches end. A client for another user ends with the one that made it."""
        if self._inner is self._opened.client and not self._opened.background.is_forked:
            self._opened.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()


class BlockingAnswer(Blocking[InnerT], Generic[InnerT, T]):
    """Something that comes later."""

    __slots__ = ()

    def result(self, timeout: float | None = None) -> T:
        """Wait for it. timeout: seconds; then TimeoutError is raised, and you can ask again."""

        async def answer() -> T:
            return await self._inner  # type: ignore[misc, no-any-return]

        return self._wait(answer(), timeout)


class BlockingContext(Blocking[InnerT], Generic[InnerT]):
    """Something for `with`."""

    __slots__ = ()

    def __enter__(self) -> Self:
        self._wait(self._inner.__aenter__())  # type: ignore[attr-defined]
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._wait(self._inner.__aexit__(kind, error, trace))  # type: ignore[attr-defined]


class BlockingSteps(BlockingContext[InnerT], Generic[InnerT, StepT]):
    """Something that goes on, for `for` and `with`. It ends when nobody has it any more."""

    __slots__ = ()

    def __init__(self, inner: InnerT, opened: Opened) -> None:
        super().__init__(inner, opened)

        async def close() -> None:
            inner.close()  # type: ignore[attr-defined]

        weakref.finalize(self, opened.background.later, close).atexit = False

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> StepT:
        return self.next()

    def next(self, timeout: float | None = None) -> StepT:
        """Wait for the next step. timeout: seconds; then TimeoutError is raised, and you can go on."""
        over: Any = object()

        async def step() -> Any:
            async with asyncio.timeout(timeout):  # in the loop: the thread that waits could give up on a step that is taken
                return await anext(self._inner, over)  # type: ignore[call-overload]

        found: StepT = self._wait(step())
        if found is over:
            raise StopIteration
        return found

    def close(self) -> None:
        """End it. A running iteration ends."""
        self._call(self._inner.close)  # type: ignore[attr-defined]
