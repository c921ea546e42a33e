"""The runtime of the synchronous client (`cluster.sync`): one asyncio event loop on a background thread.

- Clients are thread-safe.
- Ctrl-C interrupts the wait, but does not cancel an operation that was already sent.
- A client is closed when it is garbage-collected or the interpreter exits. Abandoned watches and listings are closed too.
- A forked process must open its own clients. Using one inherited from the parent raises ForkedProcess.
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

from cluster.client.connection.channel import check_process, generation
from cluster.client.connection.loop_affinity import WrongLoop

ENDING_S: Final = 2.0
"""How long the interpreter waits at exit for open clients to close."""

P = ParamSpec("P")
T = TypeVar("T")
InnerT = TypeVar("InnerT")
StepT = TypeVar("StepT")


class BackgroundLoop:
    """An asyncio event loop on a background thread, which runs all synchronous clients of a process."""

    def __init__(self) -> None:
        self._generation = generation()
        self._loop = asyncio.new_event_loop()
        self._open: set[AbstractAsyncContextManager[Any]] = set()
        self._ending: set[asyncio.Future[Any]] = set()
        """Strong references to fire-and-forget tasks, which the event loop references only weakly."""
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
        """Run a coroutine on the loop and block until it finishes. If the wait is interrupted, the coroutine is cancelled.

        Raises TimeoutError, ForkedProcess, or WrongLoop if called from the loop's own thread.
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
        """Whether the process has been forked since this loop was created."""
        return self._generation != generation()

    def _check(self) -> None:
        check_process(self._generation)
        if threading.get_ident() == self._thread.ident:
            raise WrongLoop("cannot make a blocking call from a callback that runs on the client's event loop")

    def later(self, begin: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        """Schedule a coroutine without waiting. The garbage collector may call this from any thread at any time."""

        def run() -> None:
            task = asyncio.ensure_future(begin())
            self._ending.add(task)
            task.add_done_callback(self._ending.discard)

        if not self.is_forked:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(run)

    async def enter(self, opening: AbstractAsyncContextManager[T]) -> T:
        """Open a client, and register it to be closed at interpreter exit."""
        opened = await opening.__aenter__()
        self._open.add(opening)
        return opened

    async def leave(self, opening: AbstractAsyncContextManager[Any]) -> None:
        """Close a client if it is still open."""
        if opening in self._open:
            self._open.remove(opening)
            await opening.__aexit__(None, None, None)

    def end(self) -> None:
        """Close all clients and stop the thread."""

        async def close_all() -> None:
            await asyncio.gather(*map(self.leave, list(self._open)), return_exceptions=True)

        with contextlib.suppress(TimeoutError):
            asyncio.run_coroutine_threadsafe(close_all(), self._loop).result(ENDING_S)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(ENDING_S)


class _Process:
    """The process-wide holder of the background event loop.

    lock: guards the creation of the loop.
    """

    background: BackgroundLoop | None = None
    lock = threading.Lock()


def _forget() -> None:
    """Reset the state after a fork: the loop's thread exists only in the parent, and the inherited lock may be held."""
    _Process.background = None
    _Process.lock = threading.Lock()


def _end() -> None:
    """Shut down at interpreter exit. The application's exit handlers run first, so they can still use clients."""
    if _Process.background is not None:
        _Process.background.end()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget)
atexit.register(_end)


def background() -> BackgroundLoop:
    """Return this process's background loop, starting it on first use."""
    with _Process.lock:
        if _Process.background is None:
            _Process.background = BackgroundLoop()
        return _Process.background


class ClientOwner:
    """The owner of an open client.

    It closes the client once the application references neither the client nor any object obtained from the client.
    """

    def __init__(self, background: BackgroundLoop, opening: AbstractAsyncContextManager[Any], client: object) -> None:
        self.background = background
        self.client = client
        self._opening = opening
        weakref.finalize(self, background.later, lambda: background.leave(opening)).atexit = False

    def close(self) -> None:
        """Close the client immediately."""
        self.background.wait(self.background.leave(self._opening))


def open_client(opening: AbstractAsyncContextManager[T]) -> tuple[T, ClientOwner]:
    """Open an asyncio client on the background loop."""
    own = background()
    client = own.wait(own.enter(opening))
    return client, ClientOwner(own, opening, client)


class Blocking(Generic[InnerT]):
    """The base class of synchronous wrappers around the asyncio client's objects.

    inner: the wrapped object.
    """

    __slots__ = ("__weakref__", "_inner", "_opened")

    def __init__(self, inner: InnerT, opened: ClientOwner) -> None:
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
        """Adapt an async iterator to a blocking one. The source is closed if the caller stops early."""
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
    """The base class of the synchronous client, which adds `close` and the context manager protocol."""

    __slots__ = ()

    def close(self) -> None:
        """End the session and its watches, and fail pending operations.

        A client from `acting_as` closes only with its parent.
        """
        if self._inner is self._opened.client and not self._opened.background.is_forked:
            self._opened.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()


class BlockingAnswer(Blocking[InnerT], Generic[InnerT, T]):
    """A synchronous wrapper around an awaitable result."""

    __slots__ = ()

    def result(self, timeout: float | None = None) -> T:
        """Wait for the result. Raises TimeoutError after `timeout` seconds, after which you can wait again."""

        async def answer() -> T:
            return await self._inner  # type: ignore[misc, no-any-return]

        return self._wait(answer(), timeout)


class BlockingContext(Blocking[InnerT], Generic[InnerT]):
    """A synchronous wrapper around an async context manager."""

    __slots__ = ()

    def __enter__(self) -> Self:
        self._wait(self._inner.__aenter__())  # type: ignore[attr-defined]
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._wait(self._inner.__aexit__(kind, error, trace))  # type: ignore[attr-defined]


class BlockingSteps(BlockingContext[InnerT], Generic[InnerT, StepT]):
    """A synchronous wrapper around a subscription, usable with `for` and `with`. It is closed when garbage-collected."""

    __slots__ = ()

    def __init__(self, inner: InnerT, opened: ClientOwner) -> None:
        super().__init__(inner, opened)

        async def close() -> None:
            inner.close()  # type: ignore[attr-defined]

        weakref.finalize(self, opened.background.later, close).atexit = False

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> StepT:
        return self.next()

    def next(self, timeout: float | None = None) -> StepT:
        """Wait for the next change. Raises TimeoutError after `timeout` seconds, after which you can wait again."""
        over: Any = object()

        async def step() -> Any:
            async with asyncio.timeout(timeout):  # a timeout in the calling thread could lose a consumed change
                return await anext(self._inner, over)  # type: ignore[call-overload]

        found: StepT = self._wait(step())
        if found is over:
            raise StopIteration
        return found

    def close(self) -> None:
        """Close the subscription, ending any iteration in progress."""
        self._call(self._inner.close)  # type: ignore[attr-defined]
