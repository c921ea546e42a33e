"""Connects the gossip protocol to the rest of the node.

The gossip core is notified of event loop stalls, peer reachability on the data path, this node's load, and removed nodes. It
produces a local view of each node's liveness. That view is advisory: it informs operators and placement, and never replaces a
Raft vote.
"""

from __future__ import annotations

import logging
import random
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

import cluster
from cluster.errors import UnknownNode
from cluster.foundation.config import InitialNode, NodeConfig
from cluster.foundation.logs import log_event
from cluster.gossip.config import SMALL_MEMBERS_LEAVE, GossipConfig
from cluster.gossip.core import Gossip
from cluster.gossip.effects import Cut, DataPath, Endpoint, MemberChange, Stalled
from cluster.gossip.messages import Address, Load, Path, State, Tags
from cluster.ids import NodeId
from cluster.node.loop import monotonic_ms
from cluster.node.transport.gossip import GossipTransport, clock_ms
from cluster.shard.placement.view import Liveness

if TYPE_CHECKING:
    from cluster.foundation.security.gossip_encryption import GossipCipher

LOAD_EVERY_MS: Final = 5_000
"""How often changes in load are gossiped. In a small cluster, a new shard map version is gossiped immediately."""
CPU_STEP_PERMILLE: Final = 50
"""CPU usage is gossiped in multiples of this, so that small changes cause no messages."""
DATA_PATH_FRESH_MS: Final = 1_000
"""A peer counts as reachable on the data path if a message from it arrived within this time."""
_log = logging.getLogger(__name__)
Row = dict[str, Any]


_LIVENESS: Final = {
    State.ALIVE: Liveness.ALIVE,
    State.SUSPECT: Liveness.SUSPECT,
    State.DEAD: Liveness.DEAD,
    State.LEFT: Liveness.LEFT,
}


def is_full(load: Load) -> bool:
    """Whether a node has too little free disk space to accept commands. Returns False if that is unknown."""
    free = load.disk_free_mib
    least = load.disk_free_mib_min
    return free is not None and least is not None and free < least


class GossipLiveness:
    """The liveness of each node according to gossip, and the time of its last change, as input to the placement controller.

    Transitions to and from DEAD come from gossip's published membership, in which flapping is damped. Gossip alone never moves
    a replica: a replica is rebuilt only if its shard's leader has also lost contact with the replica's node.

    clock: the node core's clock, in milliseconds.
    """

    def __init__(self, gossip: Gossip, clock: Callable[[], float] = monotonic_ms) -> None:
        self._gossip = gossip
        self._clock = clock
        self._since_ms: dict[NodeId, tuple[Liveness, float]] = {}

    def update(self) -> None:
        """Refresh from the current gossip state. Called when gossip reports a change."""
        now_ms = self._clock()
        for member in self._gossip.members():
            state = self._gossip.published_state(member.node)
            if state is None or member.state is State.SUSPECT:
                state = member.state
            liveness = _LIVENESS[state]
            before = self._since_ms.get(member.node)
            if before is None or before[0] is not liveness:
                self._since_ms[member.node] = (liveness, now_ms)

    def __call__(self) -> Mapping[NodeId, tuple[Liveness, float]]:
        self.update()
        return self._since_ms


class NodeGossip:
    """A node's gossip service, which combines the gossip core with its transport and inputs.

    load: returns this node's load, except for CPU usage, which this class measures.
    map_version: returns the shard map's version. It is called on every heartbeat, so it must be cheap.
    heard_ago_ms: returns the time since the last message from a node on the Raft connections, or infinity.
    probe: requests such a message from a node whose heartbeats are paused.
    seal: the gossip cipher, or None in a plain cluster.
    """

    def __init__(
        self,
        config: NodeConfig,
        *,
        cluster_id: str,
        generation: int,
        first_nodes: tuple[InitialNode, ...],
        load: Callable[[], Load],
        map_version: Callable[[], int],
        heard_ago_ms: Callable[[NodeId], float],
        probe: Callable[[NodeId], None],
        seal: GossipCipher | None = None,
    ) -> None:
        self.node = NodeId(config.node_id)
        self.generation = generation
        self._load = load
        self._map_version = map_version
        self._heard_ago_ms = heard_ago_ms
        self._probe = probe

        self._load_sent = Load(self.node, 0, 0)
        self._load_sent_ms = 0
        self._cpu = (time.monotonic(), time.process_time())
        self._data_paths: dict[NodeId, tuple[int, bool]] = {}
        """For each peer, the boot generation of its latest connection, and whether that is still open."""
        self._heard: set[NodeId] = set()
        """The peers last reported to the gossip core as reachable on the data path."""

        self.core = Gossip(
            cluster_id=cluster_id,
            node=self.node,
            boot_generation=generation,
            address=Address(
                config.advertised_host, config.advertised_gossip_port, config.advertised_peer_port, config.client_port
            ),
            tags=Tags(config.labels.get("host", ""), config.labels.get("zone", ""), cluster.__version__),
            seeds=self._endpoints(first_nodes),
            config=GossipConfig(),
            source=random.Random(),
            now_ms=clock_ms(),
        )

        self.liveness = GossipLiveness(self.core)
        self.transport = GossipTransport(
            self.core,
            host=config.host,
            port=config.gossip_port,
            on_changes=self._on_changes,
            on_cut=self._on_cut,
            data_path=self._probe_data_path,
            seal=seal,
        )

    async def start(self) -> None:
        """Start gossiping. Raises OSError if the gossip port is in use."""
        await self.transport.start()

    async def stop(self) -> None:
        """Announce that this node is leaving, and close the transport."""
        await self.transport.leave()
        await self.transport.stop()

    def _endpoints(self, nodes: tuple[InitialNode, ...]) -> tuple[Endpoint, ...]:
        return tuple((each.host, each.gossip_port) for each in nodes if each.node_id != self.node)

    def full_nodes(self) -> frozenset[NodeId]:
        """Return the nodes that report too little free disk space to accept commands."""
        loads = [self.core.own_load, *(member.load for member in self.core.members())]
        return frozenset(load.node for load in loads if load is not None and is_full(load))

    # -- events of other layers --------------------------------------------------------------------------------------

    def look_for(self, nodes: tuple[InitialNode, ...]) -> None:
        """Use the addresses of these nodes as the gossip seeds."""
        self.transport.set_seeds(self._endpoints(nodes))

    def on_heartbeats(self) -> None:
        """Do the periodic gossip work. It runs with each round of heartbeats, so that an idle process wakes up less often."""
        self._update_data_paths()
        self.transport.awake()
        self._update_load(clock_ms())

    def on_stall(self, duration_ms: float) -> None:
        """Report that the event loop was blocked for this long."""
        self.transport.step(Stalled(int(duration_ms)))

    def on_connected(self, node: NodeId, generation: int) -> None:
        self._data_paths[node] = (generation, True)
        self.transport.step(DataPath(node, generation, True))

    def on_disconnected(self, node: NodeId) -> None:
        generation, _ = self._data_paths.get(node, (0, False))
        self._data_paths[node] = (generation, False)
        self.transport.step(DataPath(node, generation, False))

    def remove(self, nodes: list[NodeId], members_epoch: int) -> None:
        """Report that these nodes were removed from the cluster. members_epoch: the registry epoch that shows the removal."""
        self.transport.remove(nodes, members_epoch)

    def _data_path(self, node: NodeId) -> tuple[int, bool] | None:
        """Return the peer's boot generation and whether it is reachable on the data path, or None if it never connected."""
        known = self._data_paths.get(node)
        if known is None:
            return None
        generation, connected = known
        return generation, connected and self._heard_ago_ms(node) < DATA_PATH_FRESH_MS

    def _probe_data_path(self, node: NodeId) -> tuple[int, bool] | None:
        """Like `_data_path`, for a peer that missed a ping. If it answers the probe, the next round reports that."""
        self._probe(node)
        return self._data_path(node)

    def _update_data_paths(self) -> None:
        """Report changes in data path reachability to the gossip core, which relies on it as evidence of liveness."""
        for node in list(self._data_paths):
            generation, heard = self._data_path(node) or (0, False)
            if heard != (node in self._heard):
                (self._heard.add if heard else self._heard.discard)(node)
                self.transport.step(DataPath(node, generation, heard))

    def _update_load(self, now_ms: int) -> None:
        """Gossip this node's load if it changed."""
        due = now_ms - self._load_sent_ms >= LOAD_EVERY_MS
        large = len(self._data_paths) + 1 >= SMALL_MEMBERS_LEAVE  # every move would cause one broadcast per node
        if not due and (large or self._map_version() == self._load_sent.map_version):
            return

        load = self._load()
        cpu_permille = self._load_sent.cpu_permille
        if due:
            self._load_sent_ms = now_ms
            (wall, busy) = self._cpu
            self._cpu = (time.monotonic(), time.process_time())
            measured = 1000 * (self._cpu[1] - busy) / max(1e-3, self._cpu[0] - wall)
            cpu_permille = min(1000, round(measured / CPU_STEP_PERMILLE) * CPU_STEP_PERMILLE)

        epoch = self.core.members_epoch
        load = replace(load, members_epoch=epoch, cpu_permille=cpu_permille)
        if load != self._load_sent:
            self._load_sent = load
            self.transport.set_load(load)

    # -- results of gossip -------------------------------------------------------------------------------------------

    def _on_changes(self, changes: list[MemberChange]) -> None:
        self.liveness.update()
        for change in changes:
            view = change.member
            if view.state is change.before:
                continue
            if view.state is State.ALIVE and (known := self._data_path(view.node)) is not None:
                self.transport.step(DataPath(view.node, *known))
            accused = f", suspected by {', '.join(view.accusers)}" if view.accusers else ""
            state = view.state.name.lower()
            level = logging.WARNING if view.state is State.DEAD else logging.INFO
            _log.log(
                level,
                "gossip: %(peer)s is %(state)s%(accused)s",
                log_event("peer_state_changed", peer=view.node, state=state, accused=accused),
            )

    def _on_cut(self, cut: Cut) -> None:
        self.liveness.update()
        if len(cut.down) > 1:
            _log.warning(
                "gossip: %(count)d nodes went down together: %(peers)s",
                log_event(
                    "nodes_down",
                    count=len(cut.down),
                    peers=", ".join(view.node for view in cut.down),
                ),
            )

    # -- for operators -----------------------------------------------------------------------------------------------

    def explain(self, node: NodeId) -> Row:
        """AdminService.ExplainNode: return this node's view of `node`, and the events that led to it. Raises UnknownNode."""
        core = self.core
        now_ms = clock_ms()
        row: Row = {
            "observer": self.node,
            "node_id": node,
            "local_health": core.health,
            "stalls": core.stalls,
            "refutations": core.refutations,
            "paths": [],
            "episodes": [],
            "accusers": [],
        }

        if node == self.node:
            state = f"NODE_STATE_{State.ALIVE.name}"
            return {
                **row,
                "state": state,
                "published": state,
                "boot_generation": self.generation,
                "incarnation": core.own.incarnation,
                "in_state_ms": 0,
                "rtt_us": None,
            }

        view = core.member(node)
        why = core.why(node)
        if view is None or why is None:
            raise UnknownNode(f"gossip on {self.node} has never seen {node}")
        paths, episodes = why
        published = core.published_state(node)
        return {
            **row,
            "state": f"NODE_STATE_{view.state.name}",
            "published": f"NODE_STATE_{(published if published is not None else view.state).name}",
            "boot_generation": view.generation,
            "incarnation": view.incarnation,
            "in_state_ms": max(0, now_ms - view.since_ms),
            "rtt_us": None if paths.rtt_ms is None else round(paths.rtt_ms * 1000),
            "accusers": list(view.accusers),
            "paths": [
                {"path": name, "works": works}
                for name, works in (("datagram", paths.datagram), ("stream", paths.stream), ("data", paths.data))
                if works is not None
            ],
            "episodes": [
                {
                    "ago_ms": max(0, now_ms - episode.at_ms),
                    "what": episode.what.value,
                    "teller": episode.teller,
                    "accusers": [{"node_id": accuser.node, "paths": Path(accuser.paths).names} for accuser in episode.accusers],
                    "boot_generation": episode.generation,
                    "incarnation": episode.incarnation,
                }
                for episode in episodes
            ],
        }
