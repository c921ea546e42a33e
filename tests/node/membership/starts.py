"""Generates ways to start three machines, and runs them as real nodes in this process."""

import asyncio
import contextlib
import itertools
import random
from dataclasses import dataclass

from cluster.errors import ClusterError, OperatorError
from cluster.foundation.config import InitialNode
from cluster.foundation.security.secrets import Secrets
from cluster.node.membership.bootstrap import initialize
from cluster.node.node import Node
from cluster.shard.map import nodes as registry
from cluster.tools.local.ports import choose_ports
from tests.node.membership.founding import STEADY, comes, configured, invite, secrets_of

NAMES = ("n1", "n2", "n3")
SECURITIES = ("plain", "secrets_file", "invitation")
WAYS = ("init", "initial_nodes", "join")
ORIGINS = {
    "single": {"n1": "init"},
    "grown": {"n1": "init", "n2": "join", "n3": "join"},
    "listed": dict.fromkeys(NAMES, "initial_nodes"),
}
"""How the nodes of the existing cluster were first started."""
SETTINGS = {**STEADY, "shard_count": 1, "placement_warm_up_ms": 0}
SETTLE_S = 20.0
"""When a plan continues although a node that seems to have a quorum is not ready."""


@dataclass(frozen=True)
class Start:
    """One node's start.

    directory: empty, own (of the existing cluster), foreign (of a single-node cluster that has run at another address) or
    initialized (by `moot node init`, with other ports).
    """

    name: str
    directory: str
    way: str


@dataclass(frozen=True)
class Plan:
    """An existing cluster, and the starts that follow once all of its nodes have stopped."""

    security: str
    origin: str
    starts: tuple[Start, ...]


def generate_plan(seed):
    """Any combination can occur. Most nodes keep their directory and settings, because two clusters need two quorums."""
    source = random.Random(seed)
    origin, usual_way, changed = source.choice(list(ORIGINS)), source.choice(WAYS[1:]), source.choice(("n1", *NAMES))
    starts = []
    for name in source.sample(NAMES, len(NAMES)):
        directory = "own" if name in ORIGINS[origin] else "empty"
        way = ORIGINS[origin].get(name, usual_way)
        if name == changed or source.random() < 0.15:
            directory, way = (
                source.choice((directory, "empty", "empty", "foreign", "initialized")),
                source.choice((way, way, *WAYS)),
            )
        starts.append(Start(name, directory, way))
    return Plan(SECURITIES[seed % len(SECURITIES)], origin, tuple(starts))


class Machines:
    """Three machines with fixed addresses.

    running: the nodes that have started, by name.
    errors: why each of the others has exited.
    """

    def __init__(self, folder, security):
        self.folder, self.security = folder, security
        self.ports = dict(zip(NAMES, choose_ports(len(NAMES), 3), strict=True))
        self.running, self.errors, self._tasks, self._starts = {}, {}, {}, {}
        self._configs = {}
        folder.mkdir(exist_ok=True)
        (folder / "moot.secrets").write_text(Secrets.create().encode())

    async def __aenter__(self):
        return self

    async def __aexit__(self, *details):
        await self.stop(*self._tasks)

    def share_secrets_of(self, other):
        (self.folder / "moot.secrets").write_text((other.folder / "moot.secrets").read_text())

    async def create(self, origin):
        """Create the existing cluster, with a replica of each shard on every node, and leave it running."""
        for name, way in ORIGINS[origin].items():
            await self.start(Start(name, "own", way))
            await comes(lambda name=name, way=way: name in (self.running if way == "initial_nodes" else self.ready))

        def is_complete(node):
            size, shards = len(ORIGINS[origin]), node.core.routing.map.shards
            registered = [each for each in node.core.metadata.current.nodes if each.directory]
            return len(registered) == size and all(len(each.replicas) == size for each in shards)

        await comes(lambda: all(map(is_complete, self.running.values())))

    async def create_foreign(self, name):
        """Create the directory of a single-node cluster that has run on other ports."""
        await self.start(Start(name, "foreign", "init"), ports=choose_ports(1, 3)[0])
        await comes(lambda: name in self.ready)
        await self.stop(name)

    async def initialize(self, name):
        """Create the directory of a single-node cluster that has never run."""
        settings = await self._choose_settings(Start(name, "initialized", "init"))
        initialize(configured(self.folder / "initialized" / name, name, **SETTINGS, **settings))

    async def start(self, start, **overrides):
        """Start a node in the background."""
        settings = {"ports": self.ports[start.name], **SETTINGS, **await self._choose_settings(start), **overrides}
        node = Node(configured(self.folder / start.directory / start.name, start.name, **settings))
        self.errors.pop(start.name, None)
        self._starts[start.name] = start
        self._configs[start.name] = node.config
        self._tasks[start.name] = asyncio.create_task(self._run(node))

    async def settle(self):
        """Wait until every node is ready, has exited, or needs a node that is not running."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(comes(lambda: all(map(self._is_settled, self._tasks))), SETTLE_S)

    async def stop(self, *names):
        for name in names:
            task = self._tasks.pop(name)
            if name not in self.errors:
                task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    @property
    def ready(self):
        return {name: node for name, node in self.running.items() if node.rotation.check()}

    def list_first_map(self, name):
        """Return what determines the first shard map and the cluster ID of an initial node, as the manual describes it."""
        config = self._configs[name]
        by_processes = config.processes != "off" and config.sources()["shard_count"] == "default"
        shard_count = int(config.processes) * len(NAMES) if by_processes else config.shard_count
        return shard_count, config.replication_factor, by_processes

    def copy_first_map(self, name):
        """Return the settings with which another node computes the same first map as this one."""
        config = self._configs[name]
        return {each: getattr(config, each) for each in ("shard_count", "replication_factor", "processes")}

    def describe_first_maps(self):
        return {name: self.list_first_map(name) for name in self._configs}

    def find_splits(self):
        """Return the pairs of ready nodes that can authenticate each other and should be one cluster, but are two."""
        pairs = itertools.permutations(self.ready.values(), 2)
        return [
            (one.node, other.node) for one, other in pairs if self._share_secrets(one, other) and self._is_split(one, other)
        ]

    def _is_split(self, one, other):
        """Whether `one` lists `other`, or is alone and should have joined it, but they are in different clusters.

        A cluster that has merely moved to a listed address is no part of a split.
        """
        nodes, has_other_id = one.core.metadata.current.nodes, one.storage.cluster_id != other.storage.cluster_id
        if entry := registry.find(nodes, other.node):
            has_moved = self._starts[other.node].directory == "foreign"
            return not has_moved and (has_other_id or entry.directory not in (b"", other.core.liveness.store_id))
        return has_other_id and len(nodes) == 1 and f"127.0.0.1:{other.config.peer_port}" in one.config.join

    def _is_settled(self, name):
        if name in self.errors or name in self.ready:
            return True
        if (node := self.running.get(name)) is None:
            return self._starts[name] == Start(name, "empty", "join") and _join_target(name) not in self.ready
        present = [each for each in self.running.values() if each.storage.cluster_id == node.storage.cluster_id]
        return 2 * len(present) <= len(node.network.members.nodes)

    def _share_secrets(self, one, other):
        return self.security == "plain" or secrets_of(one).authority == secrets_of(other).authority

    async def _run(self, node):
        try:
            await node.start()
            self.running[node.node] = node
            await node.wait()
        except OperatorError as error:
            self.errors[node.node] = error
        finally:
            self.running.pop(node.node, None)
            await node.stop()

    async def _choose_settings(self, start):
        """With invitations, `--init` generates secrets. A node that no running node can invite has the secrets file."""
        secrets = {} if self.security == "plain" else {"secrets_file": str(self.folder / "moot.secrets")}
        if start.way == "initial_nodes":
            return {"initial_nodes": tuple(InitialNode(name, "127.0.0.1", *self.ports[name]) for name in NAMES), **secrets}
        if start.way == "init":
            return {"init": "secure"} if self.security == "invitation" else {"init": "on", **secrets}

        member = _join_target(start.name)
        if self.security == "invitation" and member in self.ready:
            with contextlib.suppress(ClusterError):
                secrets = {"invitation": await invite(self.running[member])}
        return {"join": (f"127.0.0.1:{self.ports[member][1]}",), **secrets}


def _join_target(name):
    return "n2" if name == "n1" else "n1"
