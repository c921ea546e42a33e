"""Simulated connections between nodes, with exactly the guarantees of `cluster.node.transport.peer`.

Each direction between two nodes has one connection, which consists of several lanes (traffic classes). Each lane preserves
order, each frame arrives at most once, and frames in flight are lost when the connection breaks. One lane may break while the
others continue. A partitioned link buffers frames, as TCP does, until it is healed or the connection times out. Dialing a host
whose process is down is refused, which proves that the process is down. Dialing an unreachable host gets no response, which
proves nothing.

A lane may also hang, and then loses all frames without breaking, until the sender replaces it (`chaos.sim.path_faults`).

With a `Topology`, a link between regions delays each frame by half its round trip, and may have limited bandwidth.

Only `Unruly` links violate these guarantees, and only for Raft, liveness and snapshot frames, which must tolerate that. Client
operations and responses are never duplicated, because the session protocol relies on it.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

from chaos.plans.faults import Link, Unruly
from chaos.plans.topology import Topology
from chaos.sim.bottleneck import Bottleneck
from cluster.ids import NodeId, is_router
from cluster.node.core.peers.lanes import Lane

DIAL_MS = (5.0, 60.0)
"""The range of delays between two attempts to reconnect."""
SILENCE_MS = 1_500.0
"""The time without a response after which a connection breaks."""
HANDSHAKE_ROUND_TRIPS = 2
"""What TLS and the exchange of greetings cost, after the round trip in which the host accepts or refuses a connection."""
LANES = len(Lane)


class Clock(Protocol):
    """The simulated clock and event scheduler that the network needs. `World` implements it."""

    now_ms: float

    def after(self, delay_ms: float, kind: str, *arguments: object) -> None: ...


class Endpoint(Protocol):
    """The interface through which the simulated network delivers frames and connection events to a node."""

    name: NodeId
    generation: int
    generations_met: dict[NodeId, int]
    """The highest boot generation that this process has seen for each peer."""

    @property
    def up(self) -> bool: ...

    @property
    def answers(self) -> bool:
        """Whether the process would complete a handshake now."""
        ...

    @property
    def host_up(self) -> bool: ...

    def on_frame(self, sender: NodeId, lane: Lane, frame: bytes) -> None: ...

    def on_connected(self, node: NodeId) -> None: ...

    def on_disconnected(self, node: NodeId, refused: bool) -> None: ...


@dataclass(slots=True)
class Socket:
    """One lane of a connection, from one handshake to the next. Frames that an unruly link may lose are not counted.

    hangs: whether it loses all further frames, because a firewall has forgotten it or a frame was too large for the path.
    """

    number: int = 0
    frames_sent: int = 0
    frames_received: int = 0
    bytes_received: int = 0
    hangs: bool = False


@dataclass(slots=True)
class Connection:
    """The state of a simulated one-way connection between two nodes, including the faults that affect it.

    delay_ms: the average one-way delay within a region.
    distance_ms: what the distance between regions adds to that.
    life: incremented on every connect and break, to recognize frames from an earlier connection.
    broken: the traffic class (`Lane`) that is down while the others work, if any.
    frame_bytes_max: the largest frame that the path carries, if it drops large packets.
    redials: how often the sender has replaced the connection.
    cuts: the number of active partitions on the link.
    held: the frames that a partition holds back.
    silence_timer: whether a timeout is running for those frames.
    congested: the number of active congestion faults.
    wanted: whether the sender tries to connect.
    barred: whether the receiver rejects the sender, because the sender was removed from the cluster.
    refused: whether the sender has already seen its connection attempt refused.
    sent: the sequence number of the last ordered frame.
    due: for each traffic class, the sequence numbers of the ordered frames in flight.
    early: the ordered frames that arrived ahead of an earlier frame, because a partition held the earlier frame back.
    """

    sender: NodeId
    receiver: NodeId
    source: random.Random
    delay_ms: float
    distance_ms: float = 0.0
    bottleneck: Bottleneck | None = None
    up: bool = False
    life: int = 0
    broken: Lane | None = None
    sockets: list[Socket] = field(default_factory=lambda: [Socket() for _ in range(LANES)])
    frame_bytes_max: int | None = None
    redials: int = 0
    cuts: int = 0
    silence_ms: float = SILENCE_MS
    slow_ms: float = 0.0
    congested: int = 0
    unruly: Unruly | None = None
    held: list[tuple[Lane, bytes, int]] = field(default_factory=list)
    sent: int = 0
    due: list[deque[int]] = field(default_factory=lambda: [deque() for _ in range(LANES)])
    early: dict[int, bytes] = field(default_factory=dict)
    arrives_ms: list[float] = field(default_factory=lambda: [0.0] * LANES)
    dialing: bool = False
    silence_timer: bool = False
    refused: bool = False
    wanted: bool = True
    barred: bool = False

    def open_socket(self, lane: Lane) -> None:
        """Begin a lane anew, after a handshake."""
        self.sockets[lane] = Socket(self.sockets[lane].number + 1)

    def __str__(self) -> str:
        return f"{self.sender} to {self.receiver}"


class Network:
    """The simulated network between the nodes of a cluster, with latency, partitions and connection failures.

    dials_on_request: whether a node dials only the peers passed to `connect`. Otherwise every node dials all others.
    """

    def __init__(
        self,
        clock: Clock,
        nodes: dict[NodeId, Endpoint],
        source_of: dict[Link, random.Random],
        topology: Topology | None = None,
    ) -> None:
        self._clock = clock
        self._topology = topology
        self._nodes = nodes
        self.tell_barred: Callable[[NodeId, NodeId], None] = lambda node, by: None
        """Called when a removed node dials a node that has fenced it."""
        self.dials_on_request = False
        self.dial_tick_ms = 0.0
        """If above 0, connections are attempted only at multiples of this time."""
        self.believes: Callable[[NodeId, NodeId], bool] = lambda node, other: True
        """Whether a node accepts another node's credentials."""
        self.links = {pair: self._new_link(pair, source) for pair, source in source_of.items()}

    def _new_link(self, pair: Link, source: random.Random, *, wanted: bool = True) -> Connection:
        link = Connection(*pair, source, source.uniform(0.05, 1.5), wanted=wanted)
        if self._topology is not None:
            link.distance_ms = self._topology.round_trip_ms(*pair) / 2
            if link.distance_ms and self._topology.bytes_per_s is not None:
                link.bottleneck = Bottleneck(self._clock, self._topology.bytes_per_s)
        return link

    # -- frames ------------------------------------------------------------------------------------------------------

    def send(self, sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes, *, orderly: bool) -> bool:
        """Like `PeerTransport.send`. orderly: even an unruly link delivers this frame once and in order."""
        link = self.links[(sender, receiver)]
        if not link.up or lane is link.broken or (link.congested and lane is not Lane.LIVENESS):
            return False
        socket = link.sockets[lane]
        if socket.hangs or (link.frame_bytes_max is not None and len(frame) > link.frame_bytes_max):
            socket.hangs = True
            socket.frames_sent += 1
            return True
        number = 0
        if link.cuts or link.unruly is None or orderly:
            link.sent = number = link.sent + 1
            link.due[lane].append(number)
            socket.frames_sent += 1
        if link.cuts:
            self._hold(link, lane, frame, number)
        else:
            self._transmit(link, lane, frame, number)
        return True

    def _transmit(self, link: Connection, lane: Lane, frame: bytes, number: int) -> None:
        if link.bottleneck is None:
            self._propagate(link, lane, frame, number)
        else:
            link.bottleneck.put(lane, len(frame), partial(self._propagate, link, lane, frame, number))

    def _propagate(self, link: Connection, lane: Lane, frame: bytes, number: int) -> None:
        """Schedule a frame's arrival. number: its sequence number, or 0 if an unruly link may drop, duplicate or reorder it."""
        source = link.source
        delay_ms = link.distance_ms + link.delay_ms * (0.7 + 0.6 * source.random())
        if link.slow_ms:
            delay_ms += source.expovariate(1 / link.slow_ms)
        at_ms = self._clock.now_ms + delay_ms
        if number == 0 and link.unruly is not None:
            rule = link.unruly
            if source.random() < rule.loss:
                return
            if source.random() < rule.duplicates:
                self._clock.after(delay_ms + source.expovariate(1 / rule.late_ms), "frame", link, link.life, lane, frame, 0)
            if source.random() < rule.reordering:
                at_ms += source.expovariate(1 / rule.late_ms)
            else:
                at_ms = link.arrives_ms[lane] = max(at_ms, link.arrives_ms[lane])
        else:
            at_ms = link.arrives_ms[lane] = max(at_ms, link.arrives_ms[lane])
        self._clock.after(at_ms - self._clock.now_ms, "frame", link, link.life, lane, frame, number)

    def arrive(self, link: Connection, life: int, lane: Lane, frame: bytes, number: int) -> None:
        """Deliver a frame that has reached the end of its link."""
        receiver = self._nodes[link.receiver]
        if life != link.life or not receiver.up:
            return
        if link.cuts:
            self._hold(link, lane, frame, number)
        elif number == 0:
            link.sockets[lane].bytes_received += len(frame)
            receiver.on_frame(link.sender, lane, frame)
        else:
            due, link.early[number] = link.due[lane], frame
            while due and due[0] in link.early and life == link.life:
                frame = link.early.pop(due.popleft())
                link.sockets[lane].frames_received += 1
                link.sockets[lane].bytes_received += len(frame)
                receiver.on_frame(link.sender, lane, frame)

    def _hold(self, link: Connection, lane: Lane, frame: bytes, number: int) -> None:
        link.held.append((lane, frame, number))
        if not link.silence_timer:
            link.silence_timer = True
            self._clock.after(link.silence_ms, "silence", link, link.life)

    def silence(self, link: Connection, life: int) -> None:
        """Handle a connection timeout: break the connection if the link is still partitioned or the receiving process is down.

        The receiver's host may be up again without its process.
        """
        link.silence_timer = False
        if life == link.life and link.up and (link.cuts or not self._nodes[link.receiver].up):
            self.break_off(link)

    # -- connections -------------------------------------------------------------------------------------------------

    def cut(self, pair: Link, silence_ms: float) -> None:
        link = self.links[pair]
        link.cuts += 1
        link.silence_ms = silence_ms

    def mend(self, pair: Link) -> None:
        link = self.links[pair]
        if link.cuts == 0:
            return
        link.cuts -= 1
        if link.cuts == 0 and link.held:
            held, link.held = link.held, []
            for lane, frame, number in sorted(held, key=lambda one: one[2]):
                self._transmit(link, lane, frame, number)

    def break_off(self, link: Connection) -> None:
        """Break a connection. The sender is notified, and reconnects."""
        if not link.up:
            return
        notified = link.broken is not None
        self._down(link)
        sender = self._nodes[link.sender]
        if sender.up:
            if not notified:
                sender.on_disconnected(link.receiver, False)
            self._dial_later(link)

    def break_some(self, link: Connection) -> None:
        """Break a connection, or only one of its lanes. The sender gets the same notification in both cases."""
        lane = link.source.choice((None, None, *Lane))
        if lane is None:
            self.break_off(link)
        else:
            self.break_lane(link, lane)

    def break_lane(self, link: Connection, lane: Lane, outage_ms: float | None = None) -> None:
        """Break one lane, by default for as long as a dial takes. If a lane is already down, the whole connection breaks."""
        if not link.up or link.broken is not None:
            self.break_off(link)
            return
        link.broken = lane
        link.due[lane].clear()
        if link.bottleneck is not None:
            link.bottleneck.drop(lane)
        self._nodes[link.sender].on_disconnected(link.receiver, False)
        dial_ms = (1 + HANDSHAKE_ROUND_TRIPS) * 2 * link.distance_ms
        self._clock.after(outage_ms or link.source.uniform(*DIAL_MS) + dial_ms, "call", self._dial_lane, link, link.life)

    def _dial_lane(self, link: Connection, life: int) -> None:
        """Connect the broken lane again. If that fails, the others break too."""
        if life != link.life or link.broken is None:
            return
        sender, receiver = self._nodes[link.sender], self._nodes[link.receiver]
        if sender.answers and receiver.answers and self.reaches(link.sender, link.receiver) and self._proven(link):
            link.open_socket(link.broken)
            link.broken = None
            sender.on_connected(link.receiver)
        else:
            self.break_off(link)

    def refuse(self, pair: Link) -> None:
        """Break a connection as if the receiver's host had refused it."""
        link = self.links[pair]
        self._down(link)
        self._nodes[link.sender].on_disconnected(link.receiver, True)
        self._dial_later(link)

    def _down(self, link: Connection) -> None:
        link.up = False
        link.broken = None
        link.life += 1
        link.held.clear()
        link.early.clear()
        for due in link.due:
            due.clear()
        if link.bottleneck is not None:
            link.bottleneck.drop(*Lane)
        link.refused = False
        link.arrives_ms = [0.0] * LANES

    def _dial_later(self, link: Connection) -> None:
        if not link.dialing:
            link.dialing = True
            delay_ms = link.source.uniform(*DIAL_MS) + 2 * link.distance_ms
            if self.dial_tick_ms:
                delay_ms += -(self._clock.now_ms + delay_ms) % self.dial_tick_ms
            self._clock.after(delay_ms, "dial", link)

    def dial(self, link: Connection, shook_hands: bool = False) -> None:
        """Try to connect. shook_hands: whether the time of the handshake has passed."""
        link.dialing = False
        sender, receiver = self._nodes[link.sender], self._nodes[link.receiver]
        if link.up or not sender.up or not link.wanted:
            return
        reaches = self.reaches(link.sender, link.receiver)
        if not sender.answers or not reaches or not receiver.host_up or link.barred:
            if link.barred and reaches and sender.answers and receiver.answers and not is_router(link.receiver):
                self.tell_barred(link.sender, link.receiver)
            self._dial_later(link)
        elif not receiver.up:
            if not link.refused:
                link.refused = True
                sender.on_disconnected(link.receiver, True)
            self._dial_later(link)
        elif link.distance_ms and not shook_hands:
            link.dialing = True
            self._clock.after(HANDSHAKE_ROUND_TRIPS * 2 * link.distance_ms, "dial", link, True)
        elif not receiver.answers or not self._proven(link) or not _introduced(sender, receiver):
            self._dial_later(link)
        else:
            for lane in Lane:
                link.open_socket(lane)
            link.up = True
            link.life += 1
            sender.on_connected(link.receiver)

    def _proven(self, link: Connection) -> bool:
        if is_router(link.sender):  # a member accepts only attached routers, which are those that it dials
            return self.links[link.receiver, link.sender].wanted
        if is_router(link.receiver):
            return True
        return self.believes(link.receiver, link.sender) and self.believes(link.sender, link.receiver)

    def reaches(self, sender: NodeId, receiver: NodeId) -> bool:
        """Whether packets pass in both directions."""
        return not self.links[(sender, receiver)].cuts and not self.links[(receiver, sender)].cuts

    def answers(self, sender: NodeId, receiver: NodeId) -> bool:
        """Whether the receiver's process would respond on a new connection."""
        return self.reaches(sender, receiver) and self._nodes[receiver].answers

    def connect(self, pair: Link) -> None:
        """Like `PeerTransport.connect`."""
        if not self.links[pair].wanted:
            self.links[pair].wanted = True
            self._dial_later(self.links[pair])

    def add_router(self, router: Endpoint, members: list[NodeId], source: random.Random) -> None:
        """Add links between a router and all members. Neither side dials until `connect` is called."""
        self._nodes[router.name] = router
        for member in members:
            for pair in ((router.name, member), (member, router.name)):
                self.links[pair] = self._new_link(pair, source, wanted=False)

    def forget(self, node: NodeId, router: NodeId) -> None:
        """Like `TcpPeerTransport.forget`."""
        self.links[node, router].wanted = False
        self._down(self.links[node, router])
        self.break_off(self.links[router, node])

    def bar(self, node: NodeId, removed: NodeId) -> None:
        """Like `PeerTransport.bar`: `node` neither dials nor accepts a removed node."""
        outward, inward = self.links[(node, removed)], self.links[(removed, node)]
        outward.wanted = False
        self._down(outward)
        if not inward.barred:
            inward.barred = True
            self.break_off(inward)

    def process_gone(self, node: NodeId, host_down: bool) -> None:
        """Drop the connections of a process that has ended. Inbound ones are reset, or time out if the host is down."""
        for link in self.links.values():
            if link.sender == node:
                self._down(link)
            elif link.receiver == node and link.up:
                if host_down:
                    self._clock.after(SILENCE_MS, "silence", link, link.life)
                else:
                    self._clock.after(link.distance_ms + link.delay_ms, "reset", link, link.life)

    def process_new(self, node: NodeId) -> None:
        """A new process of `node` listens: connections to the old process break, and the new one dials."""
        for link in self.links.values():
            if self.dials_on_request or is_router(link.receiver):
                link.wanted = link.wanted and link.sender != node
                link.barred = link.barred and link.receiver != node
            if link.receiver == node and link.up:
                self.break_off(link)
            elif link.sender == node or (link.receiver == node and self._nodes[link.sender].up):
                self._dial_later(link)

    def reset(self, link: Connection, life: int) -> None:
        """Break a connection because the receiver's host has sent a reset."""
        if life == link.life:
            self.break_off(link)


def _introduced(one: Endpoint, other: Endpoint) -> bool:
    """Perform the handshake. Each end rejects a process whose boot generation is lower than one that it has seen."""
    if other.generations_met.get(one.name, 0) > one.generation or one.generations_met.get(other.name, 0) > other.generation:
        return False
    other.generations_met[one.name], one.generations_met[other.name] = one.generation, other.generation
    return True
