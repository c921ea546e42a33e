"""A test that repeatedly fills and empties the small disks of a cluster: `moot chaos disks`.

The disks are filled first by the cluster's own writes, and then by a simulated external program, on one node and on all nodes.
Reads may pause only for the length of an election or a storage recovery, no acknowledged write may be lost, and no node is
restarted externally.
"""

from __future__ import annotations

import asyncio
import random
import re
import statistics
import tempfile
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from chaos.live import tally
from chaos.live.processes import PRINCIPAL, LiveCluster, NotReached, until
from chaos.live.small_disks import SmallDisk, small_disks, stay_greedy
from chaos.live.tasks import every_second, first_of
from chaos.live.workload import LiveWorkload
from cluster.client import Client, PendingAnswer, connect
from cluster.client.client import DOCUMENTS_SERVICE
from cluster.errors import ClusterError, OutcomeUnknown, RetryableError, StorageFull
from cluster.foundation.command_errors import CommandFailed
from cluster.foundation.session.client_events import Settings
from cluster.v1 import documents_pb2 as wire

SPACE: Final = "tally"
TALLY: Final = Path(tally.__file__)
SHARDS: Final = 2
WRITERS: Final = 3
IN_FLIGHT: Final = 64
PADDING_BYTES: Final = 4096
MESSAGES: Final = 1000
"""The number of messages after which a writer moves to a new document, so that the operator can erase the old one."""
PROBE_S: Final = 0.1
HASTY_MS: Final = 1_000
"""The call timeout of the probe. When it expires, the gateway returns the reason for rejecting the write."""
READ_S: Final = 0.05
READ_PAUSE_S_MAX: Final = 5.0
"""The longest allowed read pause. Reads stall during an election or a storage recovery, for seconds on a busy machine."""
FULL_S: Final = 8.0
WITHIN_S: Final = 60.0
PATIENT: Final = Settings(operation_timeout_ms=300_000)
BOOT: Final = re.compile(r"serves on \S+ \(boot (\d+)\)")


@dataclass(slots=True)
class Report:
    """The result of a full-disk test.

    acknowledged: the number of the writers' acknowledged messages.
    taken, refused: the numbers of accepted and rejected probe writes, which are sent PROBE_S apart.
    lost: a description of each document that failed verification.
    read_pause_s: the longest gap between successful reads, per document.
    writes_after_s: the delays from freeing disk space to the first accepted write.
    begun_again: the number of automatic restarts, per node.
    """

    seconds: float = 0.0
    acknowledged: int = 0
    taken: int = 0
    refused: int = 0
    reads: int = 0
    lost: list[str] = field(default_factory=list)
    read_pause_s: dict[str, float] = field(default_factory=dict)
    writes_after_s: dict[str, list[float]] = field(default_factory=dict)
    begun_again: dict[str, int] = field(default_factory=dict)
    failure: str = ""

    @property
    def passed(self) -> bool:
        """Whether all checks passed."""
        return not self.failure and not self.lost and all(each <= READ_PAUSE_S_MAX for each in self.read_pause_s.values())

    def row(self) -> dict[str, Any]:
        """Return the report as a dictionary with stable keys."""
        return {
            "passed": self.passed,
            "failure": self.failure,
            "seconds": round(self.seconds),
            "acknowledged": self.acknowledged,
            "lost": self.lost,
            "single_writes": {"taken": self.taken, "refused": self.refused},
            "reads": self.reads,
            "longest_s_without_read": {key: round(each, 2) for key, each in self.read_pause_s.items()},
            "writes_after_room_s": {
                what: {"times": len(each), "median": round(statistics.median(each), 2), "max": round(max(each), 2)}
                for what, each in self.writes_after_s.items()
            },
            "begun_again": self.begun_again,
        }


class Clients(LiveWorkload):
    """The workload of a full-disk test: writers, readers, a write probe and an operator. Use it with `async with`."""

    def __init__(self, live: LiveCluster, report: Report) -> None:
        super().__init__(live)
        self._report = report
        self._writers: list[asyncio.Task[None]] = []
        self._random = random.Random(1)
        self._written: list[tuple[str, str]] = []
        """The finished documents, each with its writer."""
        self._taken_s = 0.0
        """The time at which a probe write was last accepted."""
        self.writing = asyncio.Event()
        self.stopping = False

    async def _begin(self) -> None:
        self._operator = await self._connect(PRINCIPAL, PATIENT)
        for number in range(WRITERS):
            client = await self._connect(f"writer-{number}@chaos", PATIENT, first=number)
            await client.create(SPACE, f"read-{number}")
            self._writers.append(self._start(self._write(client, f"writer-{number}")))
            self._start(self._read(client, f"read-{number}"))
        hasty = connect(*self._live.addresses, principal="prober@chaos", call_timeout_ms=HASTY_MS)
        prober = await self._stack.enter_async_context(hasty)
        await prober.create(SPACE, "probe")
        self._writers.append(self._start(self._probe(prober)))

    async def _write(self, client: Client, name: str) -> None:
        """Write as fast as possible while `writing` is set."""
        document = 0
        while not self.stopping:
            key = f"{name}-{document}"
            await client.create(SPACE, key)
            pending: deque[PendingAnswer] = deque()
            for number in range(1, MESSAGES + 1):
                await self.writing.wait()
                if self.stopping:
                    break
                padding = self._random.randbytes(PADDING_BYTES // 2).hex()  # a repeated one would be compressed on disk
                pending.append(client.send_nowait(SPACE, key, "count", {"number": number, "padding": padding}))
                while len(pending) >= IN_FLIGHT:
                    await self._answered(pending)
            while pending:
                await self._answered(pending)
            self._written.append((key, name))
            document += 1

    async def _answered(self, pending: deque[PendingAnswer]) -> None:
        await pending.popleft()
        self._report.acknowledged += 1

    async def _probe(self, client: Client) -> None:
        """Send single writes with a short timeout, to detect whether writes are rejected."""
        number = 1
        while not self.stopping:
            request = wire.SendRequest(
                document=wire.Document(space=SPACE, key="probe"),
                channel="count",
                payload=b'{"number":%d}' % number,
                idempotency_key=b"%d" % number,  # a delayed duplicate must not be counted twice
            )
            try:
                await client.call(DOCUMENTS_SERVICE, "Send", request, wire.SendResponse)
                number += 1
                self._report.taken += 1
                self._taken_s = time.monotonic()
            except StorageFull:
                self._report.refused += 1
            except (RetryableError, OutcomeUnknown):
                pass  # the next attempt has the same key
            await asyncio.sleep(PROBE_S)

    async def _read(self, client: Client, key: str) -> None:
        before_s = time.monotonic()
        while True:
            await client.read(SPACE, key)
            now_s = time.monotonic()
            self._report.reads += 1
            self._report.read_pause_s[key] = max(self._report.read_pause_s.get(key, 0.0), now_s - before_s)
            before_s = now_s
            await asyncio.sleep(READ_S)

    async def taken(self, what: str) -> None:
        """Wait until a probe write is accepted, and record the delay."""
        began_s = time.monotonic()

        async def is_taken() -> bool:
            self.raise_errors()
            return self._taken_s > began_s

        await until(is_taken, f"a write is accepted {what}", WITHIN_S, exact=True)
        self._report.writes_after_s.setdefault(what, []).append(self._taken_s - began_s)

    async def refused(self) -> None:
        """Wait until writes are rejected."""
        refused = self._report.refused

        async def is_refused() -> bool:
            self.raise_errors()
            return self._report.refused > refused + 5

        await until(is_refused, "writes are rejected because the disks are full", WITHIN_S)

    async def erase(self) -> None:
        """Verify and erase the finished documents."""
        written, self._written = self._written, []
        for key, writer in written:
            await self._check(key, writer, MESSAGES)
            await self._operator.admin("EraseDocument", document={"space": SPACE, "key": key}, reason="the disks are full")

    async def _check(self, key: str, writer: str, least: int) -> None:
        view = (await self._operator.read(SPACE, key)).value
        if view["wrong"] or view["last"].get(writer, 0) < least:
            self._report.lost.append(f"{key} shows {view} after {least} acknowledged messages")

    async def finish(self) -> None:
        """Stop writing and verify the remaining documents."""
        self.stopping = True
        self.writing.set()
        await asyncio.wait_for(asyncio.gather(*self._writers), WITHIN_S)
        for key, writer in self._written[:-WRITERS]:
            await self._check(key, writer, MESSAGES)
        await self._check("probe", "prober", self._report.taken)


async def _story(clients: Clients, disks: list[SmallDisk], until_s: float) -> None:
    """Fill and empty the disks in each way, repeating until `until_s`."""
    for turn in range(10_000):
        for disk in disks:
            disk.leave(disk.size_bytes // 2)
        clients.writing.set()
        await clients.refused()  # the writers have filled the disks themselves
        clients.writing.clear()
        await clients.erase()
        await clients.taken("after documents were erased")
        for disk in disks:
            disk.empty()
        one = disks[turn % len(disks)]
        for taken, what in (([one], "after one disk was full"), (disks, "after all disks were full")):
            clients.writing.set()
            for disk in taken:
                disk.fill()
            await asyncio.sleep(FULL_S)
            clients.writing.clear()
            clients.raise_errors()
            for disk in taken:
                disk.empty()
            await clients.taken(what)
        if time.monotonic() >= until_s:
            return


def _begun_again(live: LiveCluster) -> dict[str, int]:
    """Count each node's automatic restarts in its log."""
    return {
        node.node_id: max((int(boot) for boot in BOOT.findall(live.local.log_path(node).read_text())), default=1) - 1
        for node in live.nodes
    }


async def fill_disks(folder: Path, size_bytes: int, seconds: float, on_second: Callable[[], None]) -> Report:
    """Run for about `seconds` in a new cluster under `folder`. Raises CommandFailed if this user may not mount disks."""
    report = Report()
    live = LiveCluster(folder, shards=SHARDS, settings={"disk_free_bytes_min": size_bytes // 3})
    began_s = time.monotonic()

    async def run(clients: Clients, disks: list[SmallDisk]) -> None:
        await _story(clients, disks, began_s + seconds)
        await clients.finish()

    with small_disks(live, size_bytes) as disks:
        try:
            async with live:
                await live.deploy(SPACE, TALLY)
                began_s = time.monotonic()
                async with Clients(live, report) as clients:
                    await first_of([run(clients, disks), stay_greedy(disks), every_second(on_second)])
        except (NotReached, ClusterError, CommandFailed) as error:
            report.failure = str(error)
        report.seconds = time.monotonic() - began_s
        report.begun_again = _begun_again(live)
    return report


def run_disks(size_bytes: int, seconds: float, on_second: Callable[[], None]) -> dict[str, Any]:
    """Run `fill_disks` in a temporary directory. Returns its report as a dictionary."""
    with tempfile.TemporaryDirectory(prefix="moot-disks-") as folder:
        return asyncio.run(fill_disks(Path(folder) / "cluster", size_bytes, seconds, on_second)).row()
