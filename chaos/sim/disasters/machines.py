"""The machines and object stores of a disaster run."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.observer import Observer
from chaos.sim.disasters.admin import SimulatedAdmin, SimulatedClusterAccess
from chaos.sim.membership import SimulatedMembership, join, listed
from chaos.sim.safety_copies import MemorySafetyCopies
from chaos.sim.store import Bucket, SimulatedArchiveIo, SimulatedStore
from cluster.foundation.config import InitialNode
from cluster.ids import NodeId
from cluster.node.archive.object_store import ObjectStore
from cluster.node.core import node_metadata
from cluster.node.membership.bootstrap import as_initial_nodes
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import Plan, Restore
from cluster.shard.archive.objects import Download
from cluster.shard.map.nodes import MembershipState, Nodes, RegisteredNode
from cluster.tools.rpc.calls import NodeRoute

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.node import SimulatedNode

SPARE = "it has not joined yet"
ZONE = "a"
STALL_MS = 50.0
"""How often a stalled upload checks whether it may continue."""


class Machines(Observer):
    """The inventory of simulated machines. It also gives each process its membership service and its AdminService.

    cluster: the ID of the current cluster. A restore creates a new cluster.
    destroyed: the machines that are permanently lost.
    labels: the zone and host label with which a node starts, if it is not in the default zone.
    places: the region and zone with which a node starts instead.
    """

    world: DisasterWorld

    def __init__(self, world: DisasterWorld) -> None:
        super().__init__(world)
        self.cluster = bytes(16)
        self.destroyed: set[NodeId] = set()
        self.labels: dict[NodeId, str] = {}
        self.places: dict[NodeId, tuple[str, str]] = {}
        self.admins: dict[NodeId, SimulatedAdmin] = {}
        self.safety_copies: dict[NodeId, MemorySafetyCopies] = {}
        self._way = SimulatedClusterAccess((), lambda principal: {}, world=world)
        self._restores = 0
        first = tuple(listed(name) for name in world.first_names)
        self._known: dict[NodeId, tuple[InitialNode, ...]] = dict.fromkeys(world.first_names, first)
        self._clusters = dict.fromkeys(world.first_names, self.cluster)
        self._spares = world.names[len(world.first_names) :]
        world.network.dials_on_request = True
        for name in self._spares:
            world.nodes[name].lost = SPARE

    def booted(self, node: SimulatedNode) -> None:
        def keep(nodes: Nodes) -> None:
            self._known[node.name] = as_initial_nodes(nodes) or self._known[node.name]

        label = self.labels.get(node.name, "")
        region, zone = self.places.get(node.name, ("", label or ZONE))
        node.membership = SimulatedMembership(node, zone, self._known[node.name], keep, host=label, region=region)
        self.safety_copies.setdefault(node.name, MemorySafetyCopies(lambda: node.disk))
        self.admins[node.name] = SimulatedAdmin(self.world, node, node.membership)
        self.world.stores.configure(node)

    def turned(self, node: SimulatedNode) -> None:
        self.admins[node.name].turned()

    def cluster_of(self, name: NodeId) -> bytes:
        """Return the ID of the cluster to which a machine belongs."""
        return self._clusters[name]

    @property
    def existing(self) -> list[SimulatedNode]:
        """The machines of the cluster, whether or not their processes are running."""
        return [node for node in self.world.nodes.values() if not node.lost and node.name not in self.destroyed]

    @property
    def routes(self) -> list[NodeRoute]:
        """The addresses that the operator uses."""
        return [self._way.at(f"{node.name}:{listed(node.name).client_port}") for node in self.existing]

    @property
    def spares(self) -> int:
        """How many machines the operator can still add."""
        return len(self._spares)

    def destroy(self, nodes: list[SimulatedNode]) -> None:
        """Destroy these machines permanently."""
        # A leader reports its gap even if the operator has not checked yet, but stops once it is destroyed or loses its quorum.
        if any(node.up and node.core.archiver is not None and node.core.archiver.cut for node in (*nodes, *self.existing)):
            self.world.archives.has_gap = True
        for node in nodes:
            self.world.note("destroyed", node.name, "")
            self.destroyed.add(node.name)
            self.world.story.leaving.add(node.name)
            node.kill(1.0, host_down=True)
            node.lost = "its machine is gone"

    def give_up_spares(self, names: frozenset[NodeId]) -> None:
        """Destroy the spare machines among `names`. The cluster has registered them, but their join timed out."""
        self.destroy([self.world.nodes[name] for name in self._spares if name in names])
        self._spares = [name for name in self._spares if name not in names]

    def revive(self, node: SimulatedNode) -> None:
        """Restart a machine that was declared lost, with its old disk."""
        node.lost = ""
        node.restart()

    async def add(self) -> None:
        """Join a spare machine to the cluster. If the cluster rejects the machine, raise that error."""
        node = self.world.nodes[self._spares[0]]
        store = node.name.encode().ljust(node_metadata.STORE_BYTES)  # the same at each attempt
        self._known[node.name] = await join(node, ZONE, store, [each.name for each in self.existing])
        self._start_spare(node)

    def restore(self, archive: Archive, plan: Plan) -> None:
        """Restore a cluster on a spare machine, as `cluster.node.membership.restored` does. May raise ArchiveDamaged."""
        node = self.world.nodes[self._spares[0]]
        entropy = self.world.streams.named(f"node/{node.name}/store").randbytes
        own = listed(node.name)
        store = node_metadata.own_store(node.disk, entropy)
        owner = RegisteredNode(
            node.name, MembershipState.ACTIVE, store, own.host, own.peer_port, own.gossip_port, own.client_port
        )
        self._restores += 1
        for _ in Restore(archive, plan, self._restores, node.disk, owner).run(self.world.true_wall_ms):
            pass
        self.cluster, self._known[node.name] = entropy(16), ()
        self._start_spare(node)

    def _start_spare(self, node: SimulatedNode) -> None:
        self._spares.remove(node.name)
        self._clusters[node.name] = self.cluster
        node.lost, node.first_nodes = "", []
        node.restart()


class Stores(SimulatedArchiveIo):
    """The simulated object stores. Each process uses the store that was configured when it started.

    bucket: the currently configured bucket.
    stalled: for each node, the prefix of the objects whose uploads hang.
    unreadable: the prefixes of the objects that no node can read.
    """

    def __init__(self, world: DisasterWorld) -> None:
        super().__init__(world)
        self._machines = world.machines
        self._used: dict[NodeId, ObjectStore] = {}
        self.stalled: dict[NodeId, str] = {}
        self.unreadable: tuple[str, ...] = ()

    def configure(self, node: SimulatedNode) -> None:
        """Bind a process that has just started to the currently configured store."""
        self._used[node.name] = self.store.of(self._machines.cluster_of(node.name).hex())

    def store_of(self, node: SimulatedNode) -> ObjectStore:
        return self._used[node.name]

    def _create(self, node: SimulatedNode, life: int, store: ObjectStore, name: str, body: bytes) -> None:
        if node.name not in self.stalled or not name.startswith(self.stalled[node.name]):
            super()._create(node, life, store, name, body)
        elif life == node.lives:
            self._world.after(STALL_MS, "call", self._create, node, life, store, name, body)

    def _read(self, node: SimulatedNode, life: int, store: ObjectStore, download: Download) -> None:
        if not download.name.startswith(self.unreadable):
            super()._read(node, life, store, download)
        elif life == node.lives:
            self._world.after(STALL_MS, "call", self._read, node, life, store, download)

    def replace(self) -> None:
        """Configure a new, empty bucket."""
        self.bucket = Bucket(self._world)
        self.store = SimulatedStore(self.bucket)

    def archive_of(self, cluster: bytes) -> Archive:
        """Return a cluster's archive in the configured bucket."""
        return Archive(self.store.of(cluster.hex()), cluster.hex())
