"""A cluster of real processes that runs for the duration of an `async with` block.

To wait for a condition, poll it with `until`, which has a timeout and includes the last result in its error.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

import psutil

from chaos.live.pauses import Fault
from cluster.client import connect
from cluster.documents.deploy.bundle import from_path
from cluster.errors import ClusterError, CodeMissing
from cluster.foundation.command_errors import CommandFailed
from cluster.foundation.config import SHARDS_DEFAULT
from cluster.foundation.session.client_events import Settings
from cluster.tools.local.connections import access_to_local
from cluster.tools.local.local_cluster import NODES_MAX, LocalCluster, LocalNode, describe_exit, last_words
from cluster.tools.local.routers import wait_for_router
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.consent import consenting
from cluster.tools.status.readiness import is_healthy
from cluster.v1 import admin_pb2

HEALTHY_TIMEOUT_S: Final = 60.0
WITHIN_S: Final = 60.0
"""The default timeout for waits. It is generous, so that tests do not fail merely because the machine is busy."""
ASK_TIMEOUT_S: Final = 15.0
"""The timeout for one call. On a busy machine, a node can stall for seconds."""
PROBE_INTERVAL_S: Final = 0.03
PROBE_INTERVAL_S_MAX: Final = 0.3
PRINCIPAL: Final = "tester@chaos"

T = TypeVar("T")


class NotReached(Exception):
    """A timeout while waiting for a condition in a live cluster. The message names the condition and the last result."""


async def until(probe: Callable[[], Awaitable[T]], what: str, timeout_s: float = WITHIN_S, *, exact: bool = False) -> T:
    """Call `probe` until it returns a true value, and return that value. A ClusterError counts as false. Raises NotReached.

    exact: poll at a constant rate, to measure a duration. By default the polling backs off, because it costs the nodes CPU
    time.
    """
    began = time.monotonic()
    deadline = began + timeout_s
    last: object = None
    while True:
        try:
            answer = await probe()
            if answer:
                return answer
            last = answer
        except ClusterError as error:
            last = f"{type(error).__name__}: {error.message}"
        if time.monotonic() >= deadline:
            raise NotReached(f"{what}: timed out after {timeout_s:.0f} s; last result: {last!r}")
        waited_s = 0.0 if exact else time.monotonic() - began
        await asyncio.sleep(min(max(PROBE_INTERVAL_S, waited_s / 10), PROBE_INTERVAL_S_MAX))


async def until_healthy(
    places: Sequence[NodeRoute], timeout_s: float = HEALTHY_TIMEOUT_S, look: Callable[[], None] = lambda: None
) -> None:
    """Wait until every node responds, considers all others alive, and knows a leader for every shard.

    `look` is called before each attempt, and its exceptions propagate. Raises NotReached with the last problem.
    """
    trouble = ""

    async def probe() -> bool:
        nonlocal trouble
        look()
        trouble = await is_healthy(places)
        return not trouble

    try:
        await until(probe, "a healthy cluster", timeout_s)
    except NotReached:
        raise NotReached(f"no healthy cluster within {timeout_s:.0f} s: {trouble}") from None


def turned(places: Sequence[T], first: int) -> list[T]:
    """Rotate a list of nodes or addresses so that it starts at index `first`."""
    at = first % len(places)
    return [*places[at:], *places[:at]]


def patient_client(addresses: Sequence[str], proof: Mapping[str, Any], settings: Settings | None = None) -> connect:
    """Return a client that tries the addresses in order. Its timeouts are long, because tests cause failovers."""
    return connect(*addresses, **proof, settings=settings, open_timeout_ms=20_000, call_timeout_ms=30_000, in_order=True)


async def deploy_to(
    places: Sequence[NodeRoute], operator: connect, space: str, bundle: bytes, *, consents: bool = False
) -> None:
    """Deploy code, and wait until these nodes know the space. Raises ClusterError and NotReached.

    consents: deploy even if the new code drops fields or has other effects that need consent, but not if it rejects messages.
    """
    async with operator as client:
        admin = partial(consenting, client.admin) if consents else client.admin
        for retries_left in reversed(range(12)):
            try:
                await admin("DeploySpace", space=space, bundle=bundle)
                break
            except CodeMissing:  # on a busy machine, compiling takes longer than a node waits
                if not retries_left:
                    raise

    async def knows(place: NodeRoute) -> bool:
        return any(each.name == space for each in (await ask_one(place, "ListSpaces")).spaces)

    for place in places:
        await until(partial(knows, place), f"{place} knows {space}")


class LiveCluster:
    """A local cluster of real processes for tests. Entering starts it and waits until it is healthy; leaving kills it.

    settings: the moot.toml values for all nodes.
    http: whether the nodes serve HTTP.
    zones: the zone of each node.
    secure: whether to create a secure cluster, in which case clients use a node's credentials.
    faults: the faults injected by `kill`, `stop` and `freeze`.
    """

    def __init__(
        self,
        folder: Path,
        nodes: int = 3,
        *,
        shards: int = SHARDS_DEFAULT,
        settings: Mapping[str, str | int] | None = None,
        http: bool = False,
        zones: Sequence[str] = (),
        nodes_max: int = NODES_MAX,
        secure: bool = False,
    ) -> None:
        self.local = LocalCluster.create(
            folder, nodes, shards=shards, settings=settings, nodes_max=nodes_max, tied=True, http=http, secure=secure
        )
        self._way = access_to_local(self.local)
        self.faults: list[Fault] = []
        for node, zone in zip(self.local.nodes, zones, strict=False):
            self.local.configure(node, labels={"zone": zone})

    async def __aenter__(self) -> LiveCluster:
        try:
            self.start_all()
            await self.healthy()
        except BaseException:
            self.local.kill_all()
            raise
        return self

    async def __aexit__(self, *error: object) -> None:
        for node in self.local.nodes:
            self.local.resume(node)
        self.local.kill_all()

    @property
    def nodes(self) -> list[LocalNode]:
        """All nodes, including stopped ones."""
        return self.local.nodes

    @property
    def gateways(self) -> list[LocalNode]:
        """The nodes that workloads connect to: the routers, if there are any."""
        return self.local.routers or self.nodes

    @property
    def addresses(self) -> list[str]:
        """The gateway addresses of all nodes."""
        return [node.address for node in self.nodes]

    @property
    def pids(self) -> dict[str, int]:
        """The process id of each node."""
        return {node.node_id: node.pid for node in self.nodes}

    def process(self, node: LocalNode) -> psutil.Process:
        """The process of a node. Raises CommandFailed if it is not running."""
        process = self.local.process(node)
        if process is None:
            raise CommandFailed(describe_exit(self.local) or f"{node.node_id} is not running")
        return process

    def running(self) -> list[LocalNode]:
        """Return the nodes that are running."""
        return [node for node in self.nodes if self.local.state(node) == "running"]

    def start_all(self) -> None:
        """Start all nodes that are stopped. Raises AddressTaken before it starts any."""
        self.local.check_ports(*self.nodes)
        for node in self.nodes:
            self.local.start(node)

    async def add(self) -> LocalNode:
        """Add a node, and wait until it has joined."""
        node = self.local.add()
        self.local.start(node)
        await self.until_joined(node)
        return node

    async def until_joined(self, node: LocalNode) -> None:
        """Wait until a node serves and all running nodes list it as active and alive, since an unseen node counts as dead."""
        await until(lambda: self.ask(node, "GetStatus"), f"{node.node_id} serves")

        async def knows(other: LocalNode) -> bool:
            rows = {each.node_id: (each.state, each.standing) for each in (await self.ask(other, "ListNodes")).nodes}
            return rows.get(node.node_id) == (admin_pb2.NODE_STATE_ALIVE, admin_pb2.NODE_STANDING_ACTIVE)

        for other in self.running():
            await until(partial(knows, other), f"{other.node_id} knows {node.node_id}")

    async def start_routers(self, count: int) -> list[LocalNode]:
        """Ensure that this many routers are running, and wait until they serve."""
        self.local.scale_routers(count)
        for router in self.local.routers:
            self.local.start(router)
        for router in self.local.routers:
            await wait_for_router(self.local, router, WITHIN_S)
        return self.local.routers

    def place(self, node: LocalNode) -> NodeRoute:
        """Return the address and credentials for calls to this node."""
        return self._way.at(node.address)

    async def ask(self, node: LocalNode, method: str, *, timeout_s: float = ASK_TIMEOUT_S, **fields: Any) -> Any:
        """Make an admin call to this specific node; see `ask_one`."""
        return await ask_one(self.place(node), method, timeout_s=timeout_s, **fields)

    async def kill(self, node: LocalNode) -> None:
        """Send SIGKILL to a node, and wait until its process has ended."""
        with self._fault(f"{node.node_id} killed"):
            await asyncio.to_thread(self.local.kill, node)

    async def stop(self, node: LocalNode) -> None:
        """Stop a node gracefully, and wait until its process has ended."""
        with self._fault(f"{node.node_id} stopped"):
            await asyncio.to_thread(self.local.stop, node)

    async def freeze(self, node: LocalNode, seconds: float) -> None:
        """Pause a node's process for some seconds."""
        with self._fault(f"{node.node_id} frozen"):
            await asyncio.to_thread(self.local.pause, node)
            await asyncio.sleep(seconds)
            self.local.resume(node)

    @contextlib.contextmanager
    def _fault(self, what: str) -> Iterator[None]:
        began_s = time.monotonic()
        try:
            yield
        finally:
            self.faults.append(Fault(what, began_s, time.monotonic()))

    async def kill_all(self) -> None:
        """Send SIGKILL to all nodes simultaneously, and wait until their processes have ended."""
        await asyncio.to_thread(self.local.kill_all)

    async def healthy(self, timeout_s: float = HEALTHY_TIMEOUT_S) -> None:
        """Wait until every node responds, considers all others alive, and knows a leader for every shard.

        Raises NotReached, or CommandFailed if a node has exited.
        """

        def look() -> None:
            if dead := describe_exit(self.local):
                raise CommandFailed(dead)

        try:
            await until_healthy([self.place(node) for node in self.nodes], timeout_s, look)
        except NotReached as error:
            raise NotReached(f"{error}; {self.last_words()}") from None

    def last_words(self) -> str:
        """The last lines of all nodes' logs, for error messages."""
        return "; ".join(f"{node.node_id}: {last_words(self.local.log_path(node))}" for node in self.nodes)

    def client(self, *nodes: LocalNode, principal: str = PRINCIPAL, settings: Settings | None = None) -> connect:
        """A client of these nodes in this order, or of all nodes. See `patient_client`."""
        addresses = [node.address for node in nodes] or [node.address for node in self.nodes]
        proof = self._way.proof("" if self.local.secure else principal)
        return patient_client(addresses, proof, settings)

    async def deploy(self, name: str, path: Path) -> None:
        """Deploy a document type, and wait until every running node knows it."""
        await self.deploy_bundle(name, from_path(path).encode())

    async def deploy_bundle(self, name: str, bundle: bytes) -> None:
        """Like `deploy`, for an encoded bundle."""
        places = [self.place(node) for node in self.running()]
        await deploy_to(places, self.client(*self.running()), name, bundle, consents=True)

    async def leader_of(self, space: str, key: str, timeout_s: float = WITHIN_S) -> LocalNode:
        """Wait for a running node that reports itself as the leader of the document's shard. Raises NotReached."""

        async def probe() -> LocalNode | None:
            for node in self.running():
                answer = await self.ask(node, "Where", document={"space": space, "key": key})
                if answer.shard.leader == node.node_id:
                    return node
            return None

        found = await until(probe, f"a leader of {space}/{key}", timeout_s)
        assert found is not None
        return found

    async def transfer(self, shard: int, to: str) -> None:
        """Transfer the leadership of a shard to a node. Raises NotReached."""

        async def probe() -> bool:
            return bool((await self.ask(self.nodes[0], "TransferLeader", shard_id=shard, to_node=to)).done)

        await until(probe, f"{to} leads shard {shard}")

    async def inspect(self, node: LocalNode, space: str, key: str) -> Any:
        """Inspect the document's checkpoint on this node's replica."""
        return await self.ask(node, "InspectDocument", document={"space": space, "key": key})

    async def holders(self, space: str, key: str) -> list[LocalNode]:
        """Return the nodes that have a replica of a document, according to a running node's shard map."""

        async def probe() -> list[LocalNode]:
            answer = await self.ask(self.running()[0], "Where", document={"space": space, "key": key})
            return [self.local.find(replica.node_id) for replica in answer.shard.replicas]

        return await until(probe, f"the replicas of {space}/{key} are known")

    async def converged(self, space: str, key: str, index: int, timeout_s: float = WITHIN_S) -> dict[str, Any]:
        """Wait until all replicas are at the same position, at or after `index`. Returns the `inspect` results by node ID."""

        async def probe() -> dict[str, Any]:
            holders = await self.holders(space, key)
            answers = await asyncio.gather(*(self.inspect(node, space, key) for node in holders))
            seen.update({answer.node_id: answer for answer in answers})
            places = {(answer.position.epoch, answer.position.index) for answer in answers}
            return seen if len(places) == 1 and min(places)[1] >= index else {}

        seen: dict[str, Any] = {}
        try:
            return await until(probe, "", timeout_s)
        except NotReached:
            places = {node: f"{answer.position.epoch}.{answer.position.index}" for node, answer in seen.items()}
            raise NotReached(
                f"replicas of {space}/{key} did not reach index {index} within {timeout_s:.0f} s: {places}"
            ) from None
