"""The threads that repeat long WebAssembly calls while their fibers pause (`cluster.documents.wasm.long_calls`).

A thread runs only guest code. The fiber serves its reads, so documents and the meter stay on the node's thread. Nothing can
interrupt a guest, so a cancelled call continues until its next read or the end of its fuel.

A thread is only as fast as the fiber that serves it. While other fibers stand still, a call therefore waits for no thread.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Final

from cluster.documents.fibers import FIBERS
from cluster.documents.meter import Fault, pause_point
from cluster.documents.paused_work import PAUSED_WORK
from cluster.documents.wasm.guest import CallOutcome, ReadState, Unreadable
from cluster.documents.wasm.long_calls import LONG_CALLS, Call, repeat_here
from cluster.foundation.frozen_heap import drop_frames

THREADS_MAX: Final = 4
"""Further calls wait. Each running call takes one of the engine's spare slots, with up to 16 MiB of memory."""
STACK_BYTES: Final = 8 << 20
"""Guests must overflow their own stack first. The default size depends on the C library."""
WAIT_S: Final = 0.0005
"""How long a fiber waits for its thread before it pauses."""
STOP_S: Final = 2.0
"""How long a shutdown waits for cancelled calls. A call with the default budget ends sooner."""


class _Exchange:
    """One call, and the messages between its thread and its fiber.

    cpu_s: the thread's CPU time for the call, once it has ended.
    waited_s: how long the fiber has waited for the thread within its time slices.
    """

    def __init__(self, call: Call) -> None:
        self.call = call
        self.cpu_s = 0.0
        self.waited_s = 0.0
        self._taken = threading.Lock()
        self.to_fiber: SimpleQueue[tuple[str, str] | CallOutcome | BaseException] = SimpleQueue()
        self.to_thread: SimpleQueue[tuple[bytes, int] | BaseException] = SimpleQueue()

    def take(self) -> bool:
        """Return whether the caller is the first to take the call, and so decides whether and where it runs."""
        return self._taken.acquire(blocking=False)

    def run(self) -> None:
        try:
            if self.take():
                began_s = time.thread_time()
                outcome = self.call(self._read)
                self.cpu_s = time.thread_time() - began_s
                self.to_fiber.put(outcome)
        except BaseException as error:
            drop_frames(error)
            self.to_fiber.put(error)

    def receive(self) -> tuple[str, str] | CallOutcome | BaseException | None:
        """Return the thread's next message, or None after `WAIT_S`."""
        began_s = time.monotonic()
        try:
            return self.to_fiber.get(timeout=WAIT_S)
        except Empty:
            return None
        finally:
            self.waited_s += time.monotonic() - began_s

    def _read(self, field: str, key: str) -> tuple[bytes, int]:
        self.to_fiber.put((field, key))
        answer = self.to_thread.get()
        if isinstance(answer, BaseException):
            raise type(answer)(*answer.args)  # the original would form a cycle with this frame
        return answer


class WasmThreads:
    """A bounded pool of threads, which start on demand.

    pause: pauses the running fiber.
    """

    def __init__(self, pause: Callable[[], None]) -> None:
        self._pause = pause
        self._threads: list[threading.Thread] = []
        self._waiting: SimpleQueue[_Exchange | None] = SimpleQueue()

    def start(self) -> None:
        """Repeat long calls in these threads from now on."""
        LONG_CALLS.repeat = self.repeat

    def repeat(self, call: Call, read: ReadState) -> CallOutcome:
        """See `LongCalls.repeat`."""
        if len(self._threads) < THREADS_MAX:
            self._start_thread()
        exchange = _Exchange(call)
        try:
            self._waiting.put(exchange)
            return self._serve(exchange, read)
        finally:
            exchange.take()
            exchange.to_thread.put(Fault("the call was cancelled"))

    def stop(self) -> None:
        """End the threads. Cancel their fibers first."""
        LONG_CALLS.repeat = repeat_here
        for _ in self._threads:
            self._waiting.put(None)
        ends_s = time.monotonic() + STOP_S
        for thread in self._threads:
            thread.join(max(0.0, ends_s - time.monotonic()))

    def _serve(self, exchange: _Exchange, read: ReadState) -> CallOutcome:
        while True:
            pause_point()
            message = exchange.receive()
            if message is None:
                if PAUSED_WORK.stands_still and exchange.take():
                    return repeat_here(exchange.call, read)
                self._pause()
                continue
            if isinstance(message, CallOutcome):
                FIBERS.charge_thread(1000 * max(0.0, exchange.cpu_s - exchange.waited_s))
                return message
            if isinstance(message, BaseException):
                raise type(message)(*message.args)
            try:
                exchange.to_thread.put(read(*message))
            except Unreadable as error:  # the guest's instance turns it into a trap
                exchange.to_thread.put(Unreadable(*error.args))

    def _start_thread(self) -> None:
        thread = threading.Thread(target=self._work, name="wasm", daemon=True)
        before = threading.stack_size(STACK_BYTES)
        try:
            thread.start()
        finally:
            threading.stack_size(before)
        self._threads.append(thread)

    def _work(self) -> None:
        while (exchange := self._waiting.get()) is not None:
            exchange.run()
            del exchange  # an idle thread must not keep a program alive
