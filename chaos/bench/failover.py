"""Measures write unavailability when a leader is killed, paused or transferred. The same method can be applied to etcd.

The cluster has three real members with one Raft group and fsync enabled. An open-loop client sends small writes to the
followers at a fixed rate. Each write is sent only once, so client retries do not affect the result.

gap       the longest time without an acknowledged write, from the last one before the event until writes are steady again
kill      SIGKILL to the leader at a random moment, followed by a restart
pause     SIGSTOP to the leader, and SIGCONT after a few seconds
transfer  a planned leadership transfer

At the end, the number of applied writes must be at least the number acknowledged and at most the number sent.
"""

from __future__ import annotations

import asyncio
import bisect
import itertools
import random
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Protocol

import grpc
from grpc import aio

from chaos.bench.etcd import MOVE_LEADER, EtcdCluster, encode_id
from chaos.bench.load import METADATA, SPACE, UNARY
from chaos.bench.measuring import ProgressCallback, RunFailed, machine, pauses
from chaos.live.processes import LiveCluster, NotReached, until
from chaos.live.tasks import meanwhile
from cluster.tools.local.examples import example

KINDS: Final = ("kill", "pause", "transfer")
KEY: Final = "failover"
WRITE_INTERVAL_S: Final = 0.005
WRITE_TIMEOUT_S: Final = 10.0
WRITES_OPEN_MAX: Final = 4096
PAUSE_S: Final = 3.0
FLOWING_S: Final = 1.0
"""Writes count as steady once no gap has exceeded FLOWING_GAP_S for this long."""
FLOWING_GAP_S: Final = 0.1
RECOVER_TIMEOUT_S: Final = 60.0
PHASE_S_MAX: Final = 0.5
"""The maximum random delay before an event, so that events cover all phases of the heartbeat interval."""

Write = Callable[[], Awaitable[Any]]


class Contender(Protocol):
    """The interface to a three-member cluster, Moot or etcd, in the failover benchmark. Members are numbered 0 to 2.

    writes: for each member, a function that sends one write to it.
    """

    name: str
    writes: list[Write]

    async def leader(self) -> int: ...
    async def kill(self, member: int) -> None: ...
    async def start(self, member: int) -> None: ...
    async def signal(self, member: int, number: signal.Signals) -> None: ...
    async def transfer(self) -> None: ...
    async def healthy(self) -> None: ...
    async def applied(self) -> int: ...


def longest_gap_s(acks_s: Sequence[float], from_s: float, to_s: float) -> float:
    """Return the longest time without an acknowledgement that overlaps an interval. `acks_s` is in ascending order.

    A gap that is open at `from_s` counts from its beginning, and one that is open at `to_s` counts until then.
    """
    first, end = bisect.bisect(acks_s, from_s), bisect.bisect(acks_s, to_s)
    times_s = [acks_s[first - 1] if first else from_s, *acks_s[first:end], to_s]
    return max(after - before for before, after in itertools.pairwise(times_s))


@dataclass(slots=True)
class Writers:
    """An open-loop load generator that writes to `members` round-robin.

    steady_gap_s: the longest gap between the acknowledgements of steady writes.
    acks_s: the time of each acknowledgement.
    """

    contender: Contender
    steady_gap_s: float = FLOWING_GAP_S
    members: list[int] = field(default_factory=list)
    sent: int = 0
    acks_s: list[float] = field(default_factory=list)
    _open: set[asyncio.Task[None]] = field(default_factory=set)

    async def run(self) -> None:
        """Send until cancelled. Overdue writes are sent immediately, to keep the rate constant."""
        due_s = time.monotonic()
        while True:
            if self.members and len(self._open) < WRITES_OPEN_MAX:
                task = asyncio.create_task(self._one(self.contender.writes[self.members[self.sent % len(self.members)]]))
                self._open.add(task)
                task.add_done_callback(self._open.discard)
                self.sent += 1
            due_s = max(due_s + WRITE_INTERVAL_S, time.monotonic() - 1.0)
            await asyncio.sleep(max(0.0, due_s - time.monotonic()))

    async def _one(self, write: Write) -> None:
        try:
            await write()
        except grpc.RpcError:
            return  # the write may still have been applied
        self.acks_s.append(time.monotonic())

    async def flow(self, least_s: float) -> None:
        """Wait at least `least_s`, and until writes are steady. Raises NotReached."""
        deadline_s = time.monotonic() + RECOVER_TIMEOUT_S
        await asyncio.sleep(least_s)
        while longest_gap_s(self.acks_s, (now_s := time.monotonic()) - FLOWING_S, now_s) > self.steady_gap_s:
            if now_s > deadline_s:
                raise NotReached(f"{self.contender.name} took no steady writes for {RECOVER_TIMEOUT_S:.0f} s")
            await asyncio.sleep(WRITE_INTERVAL_S)

    async def settle(self) -> None:
        """Stop writing, and wait for all writes in flight."""
        self.members = []
        await asyncio.gather(*self._open)


async def bench_failover(
    folder: Path, say: ProgressCallback, *, kills: int, kinds: tuple[str, ...], etcd: bool, seed: int | None
) -> dict[str, Any]:
    """Run the benchmark in an empty directory, with `kills` events of each kind. `seed` determines their timing.

    Raises RunFailed, NotReached, EtcdFailed or ToolMissing.
    """
    found: dict[str, Any] = {
        "kills": kills,
        "members": 3,
        "write_interval_ms": 1000 * WRITE_INTERVAL_S,
        **machine(),
        "kinds": {kind: {} for kind in kinds},
    }
    # Construct it first, so that a missing etcd raises ToolMissing before any measurement.
    other = EtcdCluster(folder / "etcd") if etcd else None
    async with LiveCluster(folder / "moot", 3, shards=1) as live, channels_to(live.addresses) as channels:
        await live.deploy(SPACE, example(SPACE))
        async with live.client() as client:
            await client.create(SPACE, KEY)
        await measure_gaps(Writers(MootContender(live, channels)), say, kills, kinds, random.Random(seed), found["kinds"])
    if other is not None:
        (folder / "etcd").mkdir()
        with other:
            found["etcd_version"] = other.version()
            async with channels_to(f"127.0.0.1:{member.client_port}" for member in other.members) as channels:
                await measure_gaps(
                    Writers(EtcdContender(other, channels)), say, kills, kinds, random.Random(seed), found["kinds"]
                )
        for values in found["kinds"].values():
            values["ratio_p50"] = round(values["moot"]["p50_ms"] / values["etcd"]["p50_ms"], 3)
    return found


async def measure_gaps(
    writers: Writers,
    say: ProgressCallback,
    kills: int,
    kinds: tuple[str, ...],
    source: random.Random,
    found: dict[str, Any],
) -> None:
    """Cause `kills` events of each kind, and store their gaps in `found`, by kind and system. Raises RunFailed."""
    contender = writers.contender
    try:
        async with meanwhile(writers.run()):
            for kind in kinds:
                gaps_ms = []
                for number in range(1, kills + 1):
                    gaps_ms.append(1000 * await _event(contender, writers, kind, source))
                    say(f"{contender.name}: {kind} {number} of {kills}: {gaps_ms[-1]:.0f} ms")
                found[kind][contender.name] = pauses("gaps_ms", gaps_ms)
    finally:
        await writers.settle()
    acknowledged, applied = len(writers.acks_s), await contender.applied()
    if not acknowledged <= applied <= writers.sent:
        raise RunFailed(f"{contender.name}: {acknowledged} acknowledged of {writers.sent} sent, {applied} applied")


async def _event(contender: Contender, writers: Writers, kind: str, source: random.Random) -> float:
    await contender.healthy()
    leader = await contender.leader()
    writers.members = [member for member in range(3) if member != leader]
    await writers.flow(FLOWING_S + source.uniform(0, PHASE_S_MAX))
    began_s = time.monotonic()
    async with AsyncExitStack() as repairs:
        if kind == "kill":
            await contender.kill(leader)
        elif kind == "pause":
            repairs.push_async_callback(contender.signal, leader, signal.SIGCONT)
            await contender.signal(leader, signal.SIGSTOP)
        else:
            await contender.transfer()
        await writers.flow(PAUSE_S if kind == "pause" else FLOWING_S)
        gap_s = longest_gap_s(writers.acks_s, began_s, time.monotonic())
    if kind == "kill":
        await contender.start(leader)
    return gap_s


def _write_to(channel: aio.Channel, mode: str) -> Write:
    path, encode = UNARY[mode]
    call = channel.unary_unary(path, bytes, bytes)
    return lambda: call(encode(KEY), metadata=tuple(METADATA.items()), timeout=WRITE_TIMEOUT_S)


class MootContender:
    """The failover benchmark's adapter for a Moot cluster of three nodes and one shard. A write is a unary send to one
    document.
    """

    name = "moot"

    def __init__(self, live: LiveCluster, channels: list[aio.Channel]) -> None:
        self._live = live
        self.writes = [_write_to(channel, "generic") for channel in channels]

    async def leader(self) -> int:
        return self._live.nodes.index(await self._live.leader_of(SPACE, KEY))

    async def kill(self, member: int) -> None:
        await self._live.kill(self._live.nodes[member])

    async def start(self, member: int) -> None:
        self._live.local.start(self._live.nodes[member])

    async def signal(self, member: int, number: signal.Signals) -> None:
        # Pausing waits for the process to stop. On the event loop, that would postdate the last acknowledgements.
        send = self._live.local.pause if number is signal.SIGSTOP else self._live.local.resume
        await asyncio.to_thread(send, self._live.nodes[member])

    async def transfer(self) -> None:
        leader = await self._live.leader_of(SPACE, KEY)
        where = await self._live.ask(leader, "Where", document={"space": SPACE, "key": KEY})
        await self._live.ask(leader, "TransferLeader", shard_id=where.shard.shard_id)

    async def healthy(self) -> None:
        await self._live.healthy()

    async def applied(self) -> int:
        found = await self._live.converged(SPACE, KEY, 1)
        return int(next(iter(found.values())).position.index) - 1


class EtcdContender:
    """The failover benchmark's adapter for a three-member etcd cluster. A write is a put, which followers forward to the
    leader.
    """

    name = "etcd"

    def __init__(self, cluster: EtcdCluster, channels: list[aio.Channel]) -> None:
        self._cluster = cluster
        self.writes = [_write_to(channel, "etcd") for channel in channels]

    async def leader(self) -> int:
        return self._cluster.members.index(await asyncio.to_thread(self._cluster.leader))

    async def kill(self, member: int) -> None:
        process = self._cluster.members[member].process
        process.kill()
        await asyncio.to_thread(process.wait)

    async def start(self, member: int) -> None:
        self._cluster.restart(member)

    async def signal(self, member: int, number: signal.Signals) -> None:
        self._cluster.members[member].process.send_signal(number)

    async def transfer(self) -> None:
        leader = await asyncio.to_thread(self._cluster.leader)
        successor = next(member for member in self._cluster.members if member is not leader)
        await asyncio.to_thread(lambda: leader.call(MOVE_LEADER, encode_id(successor.member_id())))

    async def healthy(self) -> None:
        """Wait until all members respond, agree on the leader, and have logs of about the same length."""

        async def probe() -> bool:
            try:
                states = await asyncio.to_thread(lambda: [member.state() for member in self._cluster.members])
            except grpc.RpcError:
                return False
            return (
                len({leader for leader, _ in states}) == 1 and max(at for _, at in states) - min(at for _, at in states) < 100
            )

        await until(probe, "a healthy etcd", RECOVER_TIMEOUT_S)

    async def applied(self) -> int:
        return await asyncio.to_thread(self._cluster.members[0].versions, KEY.encode())


@asynccontextmanager
async def channels_to(addresses: Iterable[str]) -> AsyncIterator[list[aio.Channel]]:
    """Channels that reconnect quickly, so that gRPC's backoff has no influence on the result."""
    waits = {"initial": 50, "min": 50, "max": 100}
    options = [(f"grpc.{which}_reconnect_backoff_ms", value) for which, value in waits.items()]
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(aio.insecure_channel(address, options=options)) for address in addresses]
