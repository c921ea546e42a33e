"""The load generator of `moot bench watch`: many simulated browser pages that watch documents over WebSockets.

`python -m chaos.bench.pages` reads a `Job` as JSON from stdin and prints a `Report` as JSON. It runs as a separate process and
does minimal work per frame, so that even on two cores the result reflects the nodes and not the generator.

Each change carries its send time as its value. All processes on a machine share the monotonic clock.

On a busy machine, a node waits in the run queue, which delays all of its pages. That delay is not the node's fault, so it is
reported separately.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import os
import re
import socket
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import chain
from typing import Final, cast

import psutil

from chaos.bench.measuring import cpu_of, do_job, percentile
from chaos.live.tasks import end
from cluster.client import Client, connect
from cluster.foundation.session.identity import RANDOM_BYTES, new_identity

SPACE: Final = "counter"
KEY_PREFIX: Final = "watched-"
HEAVY: Final = "heavy"
"""The document of the viewers that never read."""
CREDIT_BYTES: Final = 256 * 1024
FIRST: Final = 50
"""The number of pages opened before the baseline memory is measured, because a node loads code for the first ones."""
OPENING: Final = 50
"""The number of pages opened concurrently."""
OPEN_TIMEOUT_S: Final = 60.0
SETTLE_S: Final = 1.0
VALUE_BYTES: Final = 100
HEAVY_BYTES: Final = 32 * 1024
HEAVY_CHANGES: Final = 100
HEAVY_PACE_S: Final = 0.05
STUCK_TIMEOUT_S: Final = 90.0

_STAMP: Final = re.compile(rb'"(?:value":"|value":|number":)(\d{11,})')
_TEXT, _PING, _PONG = 0x81, 0x89, 0x8A


@dataclass(slots=True)
class Job:
    """The parameters of one run of the load generator that simulates browser pages with open watches.

    ports: the gateways over which the pages are spread.
    pids: the process IDs of the nodes.
    deltas_per_s: the total rate over all pages.
    stuck: the number of pages that never read from their socket.
    """

    ports: list[int]
    pids: dict[str, int]
    viewers: int
    documents: int
    deltas_per_s: int
    seconds: float
    stuck: int


@dataclass(slots=True)
class Report:
    """The result of one run of the load generator that simulates browser pages with open watches.

    own_p50_ms, own_p99_ms: the delta latencies, excluding the time that the page's node spent in the operating system's run
    queue.
    viewer_bytes: the nodes' resident memory per page.
    stuck_bytes: the peak resident memory of the nodes per page that never reads from its socket.
    stuck_ended_s: the time until the last page that never reads was disconnected. It is 0 if there were no such pages, and -1
    if one of them stayed connected.
    cpu_s: the CPU time of each process during the measurement. The generator's is under `client`.
    waited_s: the run queue time of each process.
    """

    deltas: int
    wall_s: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    own_p50_ms: float
    own_p99_ms: float
    viewer_bytes: int
    stuck_bytes: int
    stuck_ended_s: float
    cpu_s: dict[str, float] = field(default_factory=dict)
    waited_s: dict[str, float] = field(default_factory=dict)


class RunQueueTime:
    """A reader for the time that a process's main thread has spent in the Linux run queue. It returns 0 on other systems."""

    def __init__(self, pid: int) -> None:
        self._file: int | None = None
        with contextlib.suppress(OSError):
            self._file = os.open(f"/proc/{pid}/schedstat", os.O_RDONLY)

    def ns(self) -> int:
        """Return the total since the process started, in nanoseconds."""
        return 0 if self._file is None else int(os.pread(self._file, 100, 0).split()[1])


class DeltaLatencies:
    """A recorder of the delta latencies, in nanoseconds, of the simulated browser pages that are connected to one node.

    It reads the clock once per event loop iteration, so that the time spent on the first frames of an iteration does not
    inflate the latency of the later ones.
    """

    def __init__(self, waiting: RunQueueTime) -> None:
        self._waiting = waiting
        self._loop = asyncio.get_running_loop()
        self._now: tuple[int, int] | None = None
        self._sent: dict[bytes, int] = {}
        """The node's cumulative run queue time when each change was sent."""
        self.times: list[int] = []
        self.own: list[int] = []
        """The latencies, excluding the node's run queue time."""

    def sent(self, stamp: str) -> None:
        """Record that a change is about to be sent."""
        self._sent[stamp.encode()] = self._waiting.ns()

    def taken(self, stamps: list[bytes]) -> None:
        """Record that a page has received these changes."""
        if self._now is None:
            self._now = time.monotonic_ns(), self._waiting.ns()
            self._loop.call_soon(self._look_again)
        now, waited = self._now
        for stamp in filter(self._sent.__contains__, stamps):  # an initial view may carry an older stamp
            took = now - int(stamp)
            self.times.append(took)
            self.own.append(took - (waited - self._sent[stamp]))

    def _look_again(self) -> None:
        self._now = None


def _frame(first: int, payload: bytes) -> bytes:
    """Build a client WebSocket frame. The mask is zero, so the payload is unchanged."""
    size = len(payload)
    length = bytes((0x80 | size,)) if size < 126 else bytes((0x80 | 126,)) + size.to_bytes(2, "big")
    return bytes((first,)) + length + bytes(4) + payload


def _request(port: int) -> bytes:
    return (
        f"GET /-/session HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
        "sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\nsec-websocket-protocol: moot.v1\r\n\r\n"
    ).encode()


def opening(number: int, document: dict[str, str], watches: int = 1, **asked: object) -> bytes:
    """Build a page's first frame, which opens a session and `watches` watches. `asked` holds additional watch fields."""
    session = new_identity(time.time_ns() // 1_000_000, number.to_bytes(RANDOM_BYTES, "big"))
    watch = {"document": document, "watch": {"credit_bytes": CREDIT_BYTES, **asked}}
    first = {
        "open": {"session": session.hex()},
        "metadata": {"moot-principal": f"viewer-{number}@bench"},
        "operations": [{"id": place, **watch} for place in range(1, watches + 1)],
    }
    return _frame(_TEXT, json.dumps(first).encode())


def _grant(size: int) -> bytes:
    return _frame(_TEXT, b'{"operations":[{"id":1,"grant":{"credit_bytes":%d}}]}' % size)


class Page(asyncio.Protocol):
    """A minimal WebSocket client that simulates one browser page with open watches.

    first: the first frame that the page sends, which opens its session and its watches.
    taken: called with the timestamps in each delta.
    shown: completes when the first view arrives.
    """

    def __init__(self, port: int, first: bytes, taken: Callable[[list[bytes]], None]) -> None:
        self._port, self._first, self._taken = port, first, taken
        self._waiting = b""
        self._upgraded = False
        self._granted = 0
        self._transport: asyncio.Transport | None = None
        self.shown: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.Protocol."""
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(_request(self._port))

    def connection_lost(self, error: Exception | None) -> None:
        """See asyncio.Protocol."""
        if not self.shown.done():
            self.shown.set_exception(ConnectionError(f"a page got no view: {self._waiting[-300:]!r}"))

    def data_received(self, data: bytes) -> None:
        """Process all complete frames."""
        assert self._transport is not None
        data = self._waiting + data if self._waiting else data
        at = 0
        if not self._upgraded:
            at = data.find(b"\r\n\r\n") + 4
            if at < 4:
                self._waiting = data
                return
            self._upgraded = True
            self._transport.write(self._first)
        while len(data) - at >= 2:
            size, start = data[at + 1], at + 2
            if size == 126:
                size, start = int.from_bytes(data[at + 2 : at + 4], "big"), at + 4
            elif size == 127:
                size, start = int.from_bytes(data[at + 2 : at + 10], "big"), at + 10
            if len(data) < start + size:
                break
            if data[at] == _PING:
                self._transport.write(_frame(_PONG, data[start : start + size]))
            elif not self.shown.done():
                if data.find(b'"view"', start, start + size) >= 0:
                    self.shown.set_result(None)
            elif stamps := _STAMP.findall(data, start, start + size):
                self._taken(stamps)
            at = start + size
            self._granted += size
        self._waiting = data[at:]
        if self._granted > CREDIT_BYTES // 2:
            self._transport.write(_grant(self._granted))
            self._granted = 0


async def open_pages(
    ports: list[int], numbers: Iterable[int], first: Callable[[int], bytes], deltas: list[DeltaLatencies]
) -> None:
    """Open pages with bounded concurrency, and wait until each has its view. `first` builds a page's first frame."""
    free = asyncio.Semaphore(OPENING)

    async def one(number: int) -> None:
        place = number % len(ports)
        port, taken = ports[place], deltas[place].taken
        async with free, asyncio.timeout(OPEN_TIMEOUT_S):
            _, page = await asyncio.get_running_loop().create_connection(
                lambda: Page(port, first(number), taken), "127.0.0.1", port
            )
            await page.shown

    await asyncio.gather(*map(one, numbers))


async def run(job: Job) -> Report:
    """Open all pages, change their documents, and measure. Raises ConnectionError if a page is not served."""
    nodes = {name: psutil.Process(pid) for name, pid in job.pids.items()}
    processes = {**nodes, "client": psutil.Process()}
    waiting = {name: RunQueueTime(process.pid) for name, process in processes.items()}
    deltas = [DeltaLatencies(waiting[name]) for name in nodes]

    async with connect(*(f"127.0.0.1:{port}" for port in job.ports), principal="writer@bench") as client:
        for number in range(job.documents):
            await client.create(SPACE, f"{KEY_PREFIX}{number}")

        def first(number: int) -> bytes:
            return opening(number, {"space": SPACE, "key": f"{KEY_PREFIX}{number % job.documents}"})

        await open_pages(job.ports, range(min(FIRST, job.viewers)), first, deltas)
        await asyncio.sleep(SETTLE_S)
        memory = _memory(nodes)
        await open_pages(job.ports, range(FIRST, job.viewers), first, deltas)
        await asyncio.sleep(SETTLE_S)
        per_viewer = (_memory(nodes) - memory) // max(1, job.viewers - FIRST)

        changing = asyncio.create_task(_change(client, job, deltas))
        await asyncio.sleep(SETTLE_S)
        gc.collect()
        gc.disable()
        for each in deltas:
            each.times, each.own = [], []
        before, waited, began = cpu_of(processes), _waited(waiting), time.perf_counter()
        await asyncio.sleep(job.seconds)
        wall_s, after, waited_after = time.perf_counter() - began, cpu_of(processes), _waited(waiting)
        found: list[float] = sorted(chain.from_iterable(each.times for each in deltas))
        own: list[float] = sorted(chain.from_iterable(each.own for each in deltas))
        await end([changing])
        if not found:
            raise SystemExit("no delta came in the measured time")
        stuck_bytes, stuck_ended_s = await _never_read(client, job, nodes) if job.stuck else (0, 0.0)
    return Report(
        len(found),
        wall_s,
        percentile(found, 50) / 1e6,
        percentile(found, 99) / 1e6,
        found[-1] / 1e6,
        percentile(own, 50) / 1e6,
        percentile(own, 99) / 1e6,
        per_viewer,
        stuck_bytes,
        stuck_ended_s,
        {name: after[name] - before[name] for name in processes},
        {name: waited_after[name] - waited[name] for name in processes},
    )


async def _change(client: Client, job: Job, deltas: list[DeltaLatencies]) -> None:
    """Change the documents round-robin at a fixed rate until cancelled, without waiting for responses."""
    pace_s = job.viewers / job.documents / job.deltas_per_s
    due, number = time.monotonic(), 0
    while True:
        stamp = str(time.monotonic_ns())
        for each in deltas:
            each.sent(stamp)
        value = stamp.ljust(VALUE_BYTES, "v")
        client.send_nowait(SPACE, f"{KEY_PREFIX}{number % job.documents}", "put", {"value": value})
        number += 1
        due += pace_s
        await asyncio.sleep(max(0.0, due - time.monotonic()))


async def _never_read(client: Client, job: Job, nodes: dict[str, psutil.Process]) -> tuple[int, float]:
    """Measure pages that grant credit but never read. Returns the peak memory per page, and the time until all were closed."""
    await client.create(SPACE, HEAVY)
    for _ in range(HEAVY_CHANGES):  # warm up logs and caches before the baseline
        await client.send(SPACE, HEAVY, "put", {"value": "v" * HEAVY_BYTES})
    memory, began = _memory(nodes), time.monotonic()
    pages = [await _stuck(job.ports[number % len(job.ports)], job.viewers + number) for number in range(job.stuck)]
    highest, ended_s = 0, 0.0
    for number in range(int(STUCK_TIMEOUT_S / HEAVY_PACE_S)):
        if number < HEAVY_CHANGES:
            await client.send(SPACE, HEAVY, "put", {"value": str(number).ljust(HEAVY_BYTES, "v")})
        pages = [page for page in pages if _asks_for_more(page)]
        highest = max(highest, _memory(nodes) - memory)
        if not pages:
            ended_s = time.monotonic() - began
            break
        await asyncio.sleep(HEAVY_PACE_S)
    for page in pages:
        page.close()
    return highest // job.stuck, ended_s or -1.0


async def _stuck(port: int, number: int) -> socket.socket:
    """The socket of a page that has sent its first frame and read nothing but the handshake."""
    made = socket.socket()
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    made.setblocking(False)
    loop = asyncio.get_running_loop()
    await loop.sock_connect(made, ("127.0.0.1", port))
    await loop.sock_sendall(made, _request(port))
    await loop.sock_recv(made, 4096)
    await loop.sock_sendall(made, opening(number, {"space": SPACE, "key": HEAVY}))
    return made


def _asks_for_more(page: socket.socket) -> bool:
    """Grant credit. Returns whether the connection is still open."""
    try:
        page.send(_grant(CREDIT_BYTES))
    except BlockingIOError:
        return True  # the node has stopped reading too
    except OSError:
        page.close()
        return False
    return True


def _memory(nodes: dict[str, psutil.Process]) -> int:
    return sum(node.memory_info().rss for node in nodes.values())


def _waited(waiting: dict[str, RunQueueTime]) -> dict[str, float]:
    return {name: each.ns() / 1e9 for name, each in waiting.items()}


if __name__ == "__main__":
    do_job(Job, run)
