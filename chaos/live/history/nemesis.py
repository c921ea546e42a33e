"""Injects faults into the shards that clients are using, and confirms that each took effect.

Three sequences run concurrently, so that a split or move can coincide with an outage and a wrong clock.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from random import Random
from typing import Any, Final

from chaos.live.authored.links import Link, ways_of
from chaos.live.authored.network import Network
from chaos.live.history import wall_clock
from chaos.live.history.callers import SPACE
from chaos.live.history.clients import Clients
from chaos.live.processes import LiveCluster, NotReached, until
from chaos.live.tasks import meanwhile
from cluster.tools.local.local_cluster import LocalNode
from cluster.v1 import admin_pb2

KINDS: Final = ("kill", "pause", "partition", "clock", "split", "move")
CLOCK_JUMPS_S: Final = (-3600, -60, -10, 10, 60, 3600)
CONFIRM_S: Final = 30.0
ASK_S: Final = 2.0
HOLD_S: Final = 2.0
"""How long a node's fault continues after its peers have noticed it, so that clients also meet the new leader."""


@dataclass(slots=True)
class Injection:
    """One attempt to inject a fault. Times are on the clients' clock.

    kind: one of KINDS.
    evidence: how the fault was seen to take effect, or why it was not.
    """

    kind: str
    target: str
    began_ns: int
    ended_ns: int = 0
    confirmed: bool = False
    evidence: str = "interrupted"

    def __str__(self) -> str:
        return f"{self.kind} {self.target}" + ("" if self.confirmed else " (unconfirmed)")

    async def confirm(self, probe: Callable[[], Awaitable[object]], evidence: str) -> None:
        """Poll until the probe finds the evidence, or note that it did not."""
        try:
            await until(probe, f"no sign that {evidence}", CONFIRM_S)
            self.confirmed, self.evidence = True, evidence
        except NotReached as error:
            self.evidence = str(error)


class Nemesis:
    """The fault injector of a run. `tell` prints a line when a fault ends."""

    def __init__(
        self, live: LiveCluster, network: Network, clients: Clients, source: Random, tell: Callable[[str], None]
    ) -> None:
        self._live = live
        self._network = network
        self._clients = clients
        self._source = source
        self._tell = tell
        self._down: LocalNode | None = None
        self.injections: list[Injection] = []

    async def run(self, seconds: float) -> None:
        """Inject faults for this long, and until every kind has been tried. The cluster is healthy afterwards.

        Raises NotReached if the cluster does not recover, and CommandFailed if a node exits by itself.
        """
        deadline_s = time.monotonic() + seconds

        async def cycle(rest_s: float, *faults: Callable[[], Awaitable[None]]) -> None:
            for tried, inject in enumerate(itertools.cycle(self._source.sample(faults, len(faults)))):
                await asyncio.sleep(rest_s * self._source.uniform(0.5, 1.5))
                if tried >= len(faults) and time.monotonic() >= deadline_s:
                    return
                await inject()

        outages = cycle(1.5, self._kill, self._pause, self._partition)
        async with meanwhile(outages, cycle(4, self._jump_clock), cycle(3, self._split, self._move)) as tasks:
            await asyncio.gather(*tasks)
        await self._live.healthy()

    async def _kill(self) -> None:
        async with self._outage("kill") as (node, hold):
            await self._network.close(node.node_id)
            await self._live.kill(node)
            await hold()
            await self._network.open(node.node_id)
            await asyncio.to_thread(self._live.local.start, node)

    async def _pause(self) -> None:
        async with self._outage("pause") as (node, hold):
            await asyncio.to_thread(self._live.local.pause, node)
            await hold()
            self._live.local.resume(node)

    async def _partition(self) -> None:
        async with self._outage("partition") as (node, hold):
            ways = ways_of([[node.node_id]], [each.node_id for each in self._live.nodes])
            self._network.change(dict.fromkeys(ways, Link(cut=True)))
            await hold()
            self._network.change({})

    @asynccontextmanager
    async def _outage(self, kind: str) -> AsyncIterator[tuple[LocalNode, Callable[[], Awaitable[None]]]]:
        """Yield a leader to take down, and a function that waits for as long as it should stay down."""
        await self._live.healthy()  # otherwise, the previous outage could pass as evidence of this one
        node = self._down = self._live.local.find((await self._locate()).shard.leader)

        async def missed() -> bool:
            return any(row.state != admin_pb2.NODE_STATE_ALIVE for row in await self._seen_by_peer(node))

        async def hold() -> None:
            await injection.confirm(missed, f"a peer lost contact with {node.node_id}")
            await asyncio.sleep(HOLD_S)

        with self._recorded(kind, node.node_id) as injection:
            yield node, hold
        self._down = None

    async def _jump_clock(self) -> None:
        node = self._live.local.find((await self._locate()).shard.leader)
        directory, ahead_s = self._live.local.directory(node), self._source.choice(CLOCK_JUMPS_S)

        async def measured() -> bool:
            return any(abs(row.clock_ahead_ms / 1000 - ahead_s) < 2 for row in await self._seen_by_peer(node))

        with self._recorded("clock", f"{node.node_id} {ahead_s:+} s") as injection:
            await asyncio.to_thread(wall_clock.set_ahead, directory, ahead_s)
            await injection.confirm(measured, "a peer measured the offset")
            await asyncio.sleep(HOLD_S)
            await asyncio.to_thread(wall_clock.set_ahead, directory, 0)

    async def _split(self) -> None:
        where = await self._locate()
        shard = where.shard
        at = (shard.hash_begin + where.hash) // 2 + 1  # below the list, so that it passes to the new shard

        async def divided() -> bool:
            return bool((await self._ask("SplitShard", shard_id=shard.shard_id, at=at)).child_leader)

        with self._recorded("split", f"shard {shard.shard_id}") as injection:
            await injection.confirm(divided, "the new shard has a leader")

    async def _move(self) -> None:
        shard = (await self._locate()).shard
        holders = {replica.node_id for replica in shard.replicas}
        spare = next((node.node_id for node in self._live.nodes if node.node_id not in holders), None)
        if spare is None:
            return  # an earlier move is unfinished

        async def moved() -> bool:
            return bool((await self._ask("MoveReplica", shard_id=shard.shard_id, from_node=shard.leader, to_node=spare)).done)

        with self._recorded("move", f"shard {shard.shard_id}, {shard.leader} to {spare}") as injection:
            await injection.confirm(moved, "the new replica votes, and the old one is removed")

    @contextmanager
    def _recorded(self, kind: str, target: str) -> Iterator[Injection]:
        injection = Injection(kind, target, self._clients.now_ns())
        self.injections.append(injection)
        try:
            yield injection
        finally:
            injection.ended_ns = self._clients.now_ns()
        self._tell(f"{injection.ended_ns / 1e9:6.1f} s  {injection}: {injection.evidence}")

    async def _locate(self) -> Any:
        """Return the `Where` response for a random list that is in use and has a leader. Raises NotReached."""

        async def probe() -> Any:
            where = await self._ask("Where", document={"space": SPACE, "key": str(self._source.choice(self._clients.keys))})
            return where if where.shard.leader else None

        return await until(probe, "a list has a leader")

    async def _seen_by_peer(self, node: LocalNode) -> list[Any]:
        """Return the node's row in another node's `ListNodes` response, if it has one."""
        return [row for row in (await self._ask("ListNodes", node)).nodes if row.node_id == node.node_id]

    async def _ask(self, method: str, avoided: LocalNode | None = None, **fields: Any) -> Any:
        """Make an admin call to a random node that is not down."""
        node = self._source.choice([each for each in self._live.nodes if each not in (self._down, avoided)])
        return await self._live.ask(node, method, timeout_s=ASK_S, **fields)
