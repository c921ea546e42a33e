"""A final phase in which links fail without closing, and in which nodes and links are merely slow.

A firewall forgets connections, or a leader's links drop large packets. Writes must resume long before TCP would give up, which
never happens here. A slow disk, a pause, or a large entry on a thin link must not make any node doubt its links. A burst on
a thin link must not hold up a small write.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from chaos.checkers import paths
from chaos.checkers.violation import Violation
from chaos.sim.bottleneck import Bottleneck
from chaos.sim.faulty_leader import is_needed_for_quorum
from chaos.sim.final_phase import WITHIN_MS, FinalPhase
from cluster.errors import LeaderOutOfReach
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import NodeId
from cluster.node.core.peers.lanes import Lane
from cluster.shard.messages.pieces import PIECES_PROTOCOL_VERSION

if TYPE_CHECKING:
    from chaos.sim.network import Connection
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

PATH_FAULTS: Final = 0.2
"""The share of seeds that run this phase."""
SOURCE: Final = Path(__file__).parent.parent / "documents" / "crate.py"
SPACE: Final = "crate"
KEY: Final = "a"
PACKET_BYTES_MAX: Final = 1_400
LARGE_BYTES: Final = 24_000
SLOW_WAITS: Final = 3
"""The duration of a harmless delay, in multiples of the time after which a connection counts as stalled."""
SERVED_WAITS: Final = 30
"""The time within which a write must succeed. Several connections may have to stall, one after the other."""
LOOK_MS: Final = 20.0
BURST_KEY: Final = "b"
BURST_SIZES: Final = (60_000, 1) * 8
BURST_BYTES_PER_S: Final = 50_000
"""At this rate, the burst takes about five seconds even if it is compressed."""
SETTLED_MS: Final = 1_500.0
"""The time in which the link carries the first window of a burst."""
QUEUED_MS: Final = 2_000.0
"""What the smallest windows of both directions may add to a write, while a snapshot takes half of the link."""


class PathFaults(FinalPhase):
    """A simulated network that misbehaves in one way after the other, and a client that writes meanwhile."""

    def __init__(self, world: World) -> None:
        super().__init__(world, paths.CHECKER, SPACE)
        self._wait_ms = world.scenario.limits.election_timeout_ms + 4 * world.scenario.round_trip_ms

    def run(self) -> None:
        """Run the phase, unless a node is missing. Raises Violation."""
        world = self._world
        if len(world.running()) < len(world.nodes) or len(world.nodes) < 3:
            return
        self._deploy(SOURCE)
        self._ask(Kind.CREATE, KEY, b"{}")
        for episode in (self._slow_down, self._forget_connections, self._drop_large_packets, self._send_burst):
            self._await(self._list_obstacles)
            episode(self._leaders()[0])
        self._await(lambda: paths.list_blocked(self._gateways()))

    # -- episodes ----------------------------------------------------------------------------------------------------

    def _slow_down(self, leader: SimulatedNode) -> None:
        """Delay a large entry for a reason that a new connection would not cure."""
        world = self._world
        redials = paths.count_redials(world)
        others = [node for node in world.running() if node is not leader]
        lasts_ms = SLOW_WAITS * self._wait_ms
        cause = self._source.choice(("slow disks", "a pause", "thin links"))
        world.note("fault", leader.name, f"replicates slowly because of {cause}")

        paused = self._source.choice(world.running())
        links = [world.network.links[leader.name, node.name] for node in others]
        bottlenecks = [link.bottleneck for link in links]
        if cause == "slow disks":
            for node in others:
                node.sync_slow_ms += lasts_ms
        elif cause == "a pause":
            paused.freeze()
            world.after(lasts_ms, "call", paused.thaw, paused.lives)
        else:
            for link in links:
                link.bottleneck = Bottleneck(world, 1000 * LARGE_BYTES / lasts_ms)

        self._submit(leader, self._operation(LARGE_BYTES))
        self._observe(lasts_ms, lambda: paths.check_undisturbed(world, redials, cause))
        for node in others if cause == "slow disks" else ():
            node.sync_slow_ms -= lasts_ms
        self._observe(lasts_ms, lambda: paths.check_undisturbed(world, redials, cause))
        for link, bottleneck in zip(links, bottlenecks, strict=True):
            link.bottleneck = bottleneck
        world.marks["paths_slowed"] += 1

    def _forget_connections(self, leader: SimulatedNode) -> None:
        """Make some lanes of all open connections, or of those from or to the leader, drop everything."""
        world = self._world
        lanes = self._source.sample(list(Lane), self._source.randint(1, len(Lane)))
        links = self._source.choice((list(world.network.links.values()), self._links_from(leader), self._links_to(leader)))
        world.note("fault", leader.name, f"is behind a firewall that forgets {len(links)} times {len(lanes)} connections")
        for link in links:
            for lane in lanes:
                link.sockets[lane].hangs = True
        for gateway in self._gateways():
            self._write(gateway, 1, "after a firewall forgot connections")
        self._await(lambda: [f"a connection from {link} still loses frames" for link in links if _loses_frames(link)])
        for link in links:  # those that were never used
            if any(socket.hangs for socket in link.sockets):
                world.network.break_off(link)
        world.marks["connections_forgotten"] += 1

    def _drop_large_packets(self, leader: SimulatedNode) -> None:
        """Limit the size of frames from the leader, and sometimes to it. The other nodes must take over for good."""
        world = self._world
        others = [node for node in world.running() if node is not leader]
        if is_needed_for_quorum(leader, others):
            return
        shard = leader.core.routing.shard_of(SPACE, KEY)
        links = self._links_from(leader) + self._source.choice(([], self._links_to(leader)))
        world.note("fault", leader.name, f"loses large packets on {len(links)} links")
        for link in links:
            link.frame_bytes_max = PACKET_BYTES_MAX

        self._submit(leader, self._operation(LARGE_BYTES))
        for gateway in self._gateways()[::-1]:
            self._write(gateway, LARGE_BYTES, f"while {leader.name} loses large packets")
        self._observe(SLOW_WAITS * self._wait_ms, lambda: None)
        paths.check_named(leader)
        self._observe(SLOW_WAITS * self._wait_ms, lambda: paths.check_follows(leader, shard))

        world.note("heal", leader.name, "passes large packets again")
        for link in links:
            link.frame_bytes_max = None
        world.marks["large_packets_dropped"] += 1

    def _send_burst(self, leader: SimulatedNode) -> None:
        """Forward large writes over a thin link, on which their entries return, and then a small write on the same stream."""
        world = self._world
        gateway = self._source.choice([node for node in self._gateways() if node is not leader])
        others = [node for node in world.running() if node is not gateway]
        if leader.core.metadata.current.protocol < PIECES_PROTOCOL_VERSION or is_needed_for_quorum(gateway, others):
            return
        self._ask(Kind.CREATE, BURST_KEY, b"{}")
        world.note("fault", gateway.name, "sends a burst over thin links")
        links = self._links_from(gateway) + self._links_to(gateway)
        bottlenecks = [link.bottleneck for link in links]
        for link in links:
            world.network.break_off(link)  # the windows of the fast links would need time to shrink
            link.bottleneck = Bottleneck(world, BURST_BYTES_PER_S)
        self._observe(SLOW_WAITS * self._wait_ms, lambda: None)

        replies: list[Reply] = []
        stream = gateway.open_stream(lambda events: replies.extend(each for each in events if isinstance(each, Reply)))
        burst = [replace(self._operation(size), id=number, key=BURST_KEY) for number, size in enumerate(BURST_SIZES, 2)]
        gateway.submit(stream, burst, [])
        self._observe(SETTLED_MS, lambda: None)

        began_ms = world.now_ms
        small = self._operation(1)
        gateway.submit(stream, [small], [])
        world.run_until(began_ms + WITHIN_MS, lambda: any(each.id == small.id for each in replies), LOOK_MS)
        paths.check_overtakes(world.now_ms - began_ms, QUEUED_MS + self._wait_ms, gateway)
        self._await(lambda: ["the burst is unanswered"] * (len(replies) <= len(burst)))
        paths.check_in_order(each for each in replies if each.id != small.id)

        for link, bottleneck in zip(links, bottlenecks, strict=True):
            world.network.break_off(link)
            link.bottleneck = bottleneck
        self._observe(SLOW_WAITS * self._wait_ms, lambda: None)
        world.marks["bursts_overtaken"] += 1

    # -- helpers -----------------------------------------------------------------------------------------------------

    def _list_obstacles(self) -> list[str]:
        """Describe what an episode must wait for. A leader without connections would send nothing that could be lost."""
        leaders = self._leaders()
        if not leaders:
            return ["the shard has no leader"]
        links = [link for link in self._links_from(leaders[0]) if link.receiver in self._world.nodes]
        dialing = [f"{link.sender} is not connected to {link.receiver}" for link in links if link.wanted and not link.up]
        return dialing + paths.list_blocked(self._gateways())

    def _gateways(self) -> list[SimulatedNode]:
        return [*self._world.running(), *[router for router in self._world.routers.current.values() if router.up]]

    def _leaders(self) -> list[SimulatedNode]:
        nodes = self._world.running()
        shard = nodes[0].core.routing.shard_of(SPACE, KEY)
        return [node for node in nodes if shard in node.core.replicas and node.core.replicas[shard].serves]

    def _links_from(self, node: SimulatedNode) -> list[Connection]:
        return [link for link in self._world.network.links.values() if link.sender == node.name]

    def _links_to(self, node: SimulatedNode) -> list[Connection]:
        return [link for link in self._world.network.links.values() if link.receiver == node.name]

    def _observe(self, lasts_ms: float, check: Callable[[], None]) -> None:
        ends_ms = self._world.now_ms + lasts_ms
        while self._world.now_ms < ends_ms:
            self._world.run_until(self._world.now_ms + LOOK_MS)
            check()

    def _operation(self, size: int) -> Operation:
        payload = msgspec.json.encode({"text": self._source.randbytes(size // 2).hex()})
        return Operation(1, Kind.SEND, SPACE, KEY, "porter@sim", "put", payload, self._source.randbytes(16))

    def _submit(self, gateway: SimulatedNode, operation: Operation) -> list[Reply]:
        """Submit an operation on a new stream. Returns the list that will hold its response."""
        replies: list[Reply] = []
        stream = gateway.open_stream(lambda events: replies.extend(each for each in events if isinstance(each, Reply)))
        gateway.submit(stream, [operation], [])
        return replies

    def _call(self, gateway: SimulatedNode, operation: Operation, ends_ms: float) -> Reply | None:
        replies = self._submit(gateway, operation)
        self._world.run_until(ends_ms, lambda: bool(replies), LOOK_MS)
        return replies[0] if replies else None

    def _write(self, gateway: SimulatedNode, size: int, when: str) -> None:
        """Write through a gateway. Like a client, retry only after an error, and change the gateway only if redirected."""
        world = self._world
        ends_ms = world.now_ms + SERVED_WAITS * self._wait_ms
        operation = self._operation(size)
        while world.now_ms < ends_ms:
            reply = self._call(gateway, replace(operation), ends_ms)
            if reply is None:
                break
            if reply.failure is None:
                return
            error = error_of(reply.failure)
            if isinstance(error, LeaderOutOfReach):
                named = error.details["nodes"].split(",")[0]
                gateway = world.nodes[NodeId(named)] if named else self._source.choice(world.running())
            world.run_until(world.now_ms + self._wait_ms / 4)
        raise Violation(paths.CHECKER, f"a write at {gateway.name} did not succeed {when}")


def _loses_frames(link: Connection) -> bool:
    return link.up and any(socket.hangs and socket.frames_sent > socket.frames_received for socket in link.sockets)
