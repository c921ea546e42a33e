"""The workload of a disaster run: clients write, pay and read, while an administrator splits, moves and deploys."""

from __future__ import annotations

import asyncio
import base64
import math
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.documents import journal
from chaos.plans.journal import CLIENT, SPACE
from chaos.sim.clients import UnaryCall
from cluster.documents.deploy.bundle import from_path
from cluster.errors import BudgetExceeded, ClusterError
from cluster.foundation.session.operations import Consistency, Kind, Operation, Reply
from cluster.ids import SYSTEM_KEY, SYSTEM_SHARD, SYSTEM_SPACE, NodeId, ShardId
from cluster.shard.map.hashing import Interval
from cluster.shard.storage.bundles import bundle_hash
from cluster.shard.system.program import OPERATOR
from cluster.tools.rpc.calls import NodeRoute, ask_one

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld

BUNDLE = from_path(Path(journal.__file__))
KEYS = tuple("abcdefgh")
PATIENCE_MS = 1_500.0
WRITE_EVERY_S = 0.15
READ_EVERY_S = 0.4
CHANGE_EVERY_S = 0.9
SHARDS_MAX = 4
MOVE_STEPS_MAX = 40


class Traffic:
    """The workload generator of a disaster run. It retries each call for a limited time, with the same idempotency key.

    changes: whether the administrator splits shards, moves replicas and deploys code at random.
    changes_until_ms: the time at which those changes stop.
    avoided: the nodes that clients cannot reach.
    bundles: all code that the administrator has tried to deploy.
    """

    def __init__(self, world: DisasterWorld) -> None:
        self._world = world
        self._source = world.streams.named("disasters/traffic")
        self.changes = True
        self.changes_until_ms = math.inf
        self.avoided: set[NodeId] = set()
        self.bundles = [BUNDLE.encode()]
        self._number = 0
        self._deployments = 0
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the random workload."""
        paces = ((self._write, WRITE_EVERY_S), (self._write, WRITE_EVERY_S), (self._read, READ_EVERY_S))
        for action, pause_s in (*paces, (self._change, CHANGE_EVERY_S)):
            self._tasks.append(self._world.loop.begin(self._repeat(action, pause_s)))

    def stop(self) -> None:
        """Stop the random workload."""
        for task in self._tasks:
            task.cancel()

    def next_number(self) -> int:
        """Return a unique number for a command."""
        self._number += 1
        return self._number

    async def send(self, key: str, channel: str, number: int, *, keyed: bool = True, epoch: int = 0, **more: object) -> Reply:
        """Send a command, and report its acknowledgement to the checker.

        keyed: whether the command has an idempotency key.
        epoch: the only epoch in which the command may run, or 0.
        """
        payload = msgspec.json.encode({"number": number, **more})
        idempotency_key = self._source.randbytes(16) if keyed else b""
        operation = Operation(0, Kind.SEND, SPACE, key, CLIENT, channel, payload, idempotency_key)
        operation.pin, operation.pin_is_exact = epoch, int(epoch > 0)
        reply = await self._call(operation, once=not keyed)
        if reply.failure is None:
            self._world.journals.acknowledged(key, number, reply)
        elif reply.failure.reason == BudgetExceeded.reason:
            self._world.journals.aborted(number)
        return reply

    async def read(self, key: str, consistency: Consistency = Consistency.LINEARIZABLE) -> Reply:
        """Read a document, and report the result to the checker."""
        began_ms = self._world.now_ms
        reply = await self._call(Operation(0, Kind.READ, SPACE, key, CLIENT, consistency=consistency))
        if reply.failure is None and consistency is Consistency.LINEARIZABLE:
            self._world.journals.read(key, reply, began_ms)
        return reply

    async def erase_history(self, key: str) -> Reply:
        """Erase the history of a document."""
        payload = msgspec.json.encode({"reason": "a simulated request", "history": True})
        return await self._call(Operation(0, Kind.ERASE, SPACE, key, str(OPERATOR), "", payload))

    async def deploy(self) -> Reply:
        """Deploy the journal document's code with a trivial change, so that it forms a new bundle."""
        self._deployments += 1
        files = tuple((name, text + b"# deployment %d\n" % self._deployments) for name, text in BUNDLE.files)
        bundle = replace(BUNDLE, files=files).encode()
        self.bundles.append(bundle)
        payload = msgspec.json.encode({"space": SPACE, "bundle": base64.b64encode(bundle).decode()})
        return await self._call(Operation(0, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), "deploy", payload))

    async def deploy_space(self, space: str, bundle: bytes) -> None:
        """Deploy a bundle other than the journal. The checkers ignore its documents, so the calling episode must check them."""
        self.bundles.append(bundle)
        payload = msgspec.json.encode({"space": space, "bundle": base64.b64encode(bundle).decode()})
        await self.insist(Operation(0, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), "deploy", payload))

    async def deploy_parts(self, space: str, parts: list[bytes]) -> None:
        """Like `deploy_space`, but log the bundle in these parts."""
        self.bundles.append(b"".join(parts))
        requests: list[tuple[str, object]] = [("part", {"space": space, "part": part}) for part in parts]
        requests.append(("deploy_parts", {"space": space, "parts": [bundle_hash(part).hex() for part in parts]}))
        for channel, request in requests:
            payload = msgspec.json.encode(request)
            await self.insist(Operation(0, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), channel, payload))

    async def retry_upgrades(self) -> None:
        """Run `moot space retry`, which adds an entry without code to the system shard's log."""
        payload = msgspec.json.encode({"space": SPACE})
        await self.insist(Operation(0, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), "retry", payload))

    async def delete_space(self, space: str) -> None:
        """Delete a space that `deploy_space` has created."""
        payload = msgspec.json.encode({"space": space})
        await self.insist(Operation(0, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), "delete_space", payload))

    async def insist(self, operation: Operation) -> Reply:
        """Retry an operation until it succeeds."""
        if operation.kind in (Kind.SEND, Kind.CREATE):
            operation.session = self._source.randbytes(16)
        while (reply := await self._call(operation)).failure is not None:  # noqa: ASYNC110
            await asyncio.sleep(WRITE_EVERY_S)
        return reply

    async def move(self, place: NodeRoute, shard: ShardId, leaving: NodeId, joining: NodeId) -> None:
        """Move a replica, giving up after `MOVE_STEPS_MAX` requests. Raises ClusterError if a request fails."""
        for _ in range(MOVE_STEPS_MAX):
            step = await ask_one(place, "MoveReplica", shard_id=shard, from_node=leaving, to_node=joining)
            if step.done:
                self._world.marks["disaster_moves"] += 1
                return
            await asyncio.sleep(step.retry_after_ms / 1000)

    def near_middle(self, interval: Interval) -> int:
        """Return a random hash near the middle of a range, at which to split it."""
        start, end = interval
        return round(start + (end - start) * self._source.uniform(0.3, 0.7))

    async def split(self, place: NodeRoute, shard: ShardId, at: int) -> ShardId:
        """Request a split, and return the ID of the new shard. Raises ClusterError if the request fails."""
        planned = await ask_one(place, "SplitShard", shard_id=shard, at=at)
        self._world.marks["disaster_splits"] += 1
        return ShardId(planned.child_shard_id)

    async def _call(self, operation: Operation, *, once: bool = False) -> Reply:
        answer: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()

        def answered(reply: Reply) -> None:
            if not answer.done():
                answer.set_result(reply)

        nodes = [node.name for node in self._world.machines.existing if node.name not in self.avoided] or self._world.names
        UnaryCall(self._world, self._source, operation, answered, once=once, patience_ms=PATIENCE_MS, gateways=nodes).start()
        return await answer

    async def _repeat(self, action: Callable[[], Coroutine[Any, Any, object]], pause_s: float) -> None:
        """Repeat an action. The wait for each call is bounded, so that an unavailable shard does not stop the load on the
        others.
        """
        while True:
            await asyncio.sleep(self._source.expovariate(1 / pause_s))
            await asyncio.wait([self._world.loop.begin(action())], timeout=3 * pause_s)

    async def _write(self) -> None:
        key, payee = self._source.sample(KEYS, 2)
        if self._source.random() < 0.4:
            await self.send(key, "pay", self.next_number(), payee=payee)
        else:
            await self.send(key, "note", self.next_number())

    async def _read(self) -> None:
        await self.read(self._source.choice(KEYS))

    async def _change(self) -> None:
        source, places = self._source, self._world.machines.routes
        if not places or not self.changes or self._world.now_ms >= self.changes_until_ms:
            return
        if source.random() < 0.15:
            await self.deploy()
            return
        place = source.choice(places)
        with suppress(ClusterError):
            shards = [each for each in (await ask_one(place, "ListShards")).shards if each.shard_id != SYSTEM_SHARD]
            shard = source.choice(shards)
            holders = [each.node_id for each in shard.replicas]
            others = [node.name for node in self._world.machines.existing if node.name not in holders]
            if others and source.random() < 0.5:
                await self.move(place, shard.shard_id, source.choice(holders), source.choice(others))
            elif len(shards) < SHARDS_MAX:
                await self.split(place, shard.shard_id, self.near_middle((shard.hash_begin, shard.hash_end)))
