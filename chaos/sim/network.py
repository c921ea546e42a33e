"""Connections between simulated nodes, with the promises of `cluster.transport.peer` and no others.

Each direction between two nodes has one connection. Each lane keeps its order, each frame arrives at most once, and frames in
flight are lost when the connection breaks. One lane may break while the others go on. A cut link holds frames back, as TCP
does, until it is mended or the silence has lasted too long. If a host runs without its process, a dial is refused, which proves
that the process is down. If the host is down or not reachable, the dial gets no answer, which proves nothing.

Only `Unruly` links break these promises, and only for Raft, liveness and snapshots, which must tolerate that. Client operations
and answers are never duplicated, because the session protocol relies on it.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from chaos.sim.faults import Link, Unruly
from cluster.core.lanes import Lane
from cluster.ids import NodeId

DIAL_MS = (5.0, 60.0)
"""Time between two dials of a connection that is down."""
SILENCE_MS = 1_500.0
"""After this time without an answer a connection breaks."""
LANES = len(Lane)


class Clock(Protocol):
    """The part of `World` that the network uses."""

    now_ms: float

    def after(self, delay_ms: float, kind: str, *arguments: object) -> None: ...


class Endpoint(Protocol):
    """The part of `SimulatedNode` that the network uses."""

    name: NodeId
    generation: int
    generations_met: dict[NodeId, int]
    """The highest boot generation of each peer that this process has met."""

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
class Connection:
    """The connection in one direction.

    life: increases with every connect and break, so that frames of an earlier connection are recognised.
    broken: the lane that is down while the others work.
    cuts: how many faults cut the link now. held: frames that a cut holds back. silence_timer: whether one runs for them.
    congested: how many faults fill its lanes now.
    wanted: whether the sender dials.
    barred: whether the receiver refuses the sender, because that node was removed from the cluster.
    refused: whether the sender already knows that nobody listens.
    sent: the number of the last ordered frame. due: the numbers of ordered frames in flight, for each lane.
    early: ordered frames that arrived before an earlier one, which a cut held back.
    """

    sender: NodeId
    receiver: NodeId
    source: random.Random
    delay_ms: float
    up: bool = False
    life: int = 0
    broken: Lane | None = None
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

    def __str__(self) -> str:
        return f"{self.sender} to {self.receiver}"


class Network:
    """All connections of a cluster.

    dials_on_request: whether a node dials only the peers that it was told to. Otherwise every node dials all others.
    """

    def __init__(self, clock: Clock, nodes: dict[NodeId, Endpoint], source_of: dict[Link, random.Random]) -> None:
        self._clock = clock
        self._nodes = nodes
        self.tell_barred: Callable[[NodeId, NodeId], None] = lambda node, by: None
        """Called when a removed node dials one that refuses it."""
        self.dials_on_request = False
        self.believes: Callable[[NodeId, NodeId], bool] = lambda node, other: True
        """Whether a node believes another one to be what it says."""
        self.links = {
            (sender, receiver): Connection(sender, receiver, source, source.uniform(0.05, 1.5))
            for (sender, receiver), source in source_of.items()
        }

    # -- frames ------------------------------------------------------------------------------------------------------

    def send(self, sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes, *, orderly: bool) -> bool:
        """Like `PeerTransport.send`. orderly: even an unruly link delivers this frame once and in order."""
        link = self.links[(sender, receiver)]
        if not link.up or lane is link.broken or (link.congested and lane is not Lane.LIVENESS):
            return False
        number = 0
        if link.cuts or link.unruly is None or orderly:
            link.sent = number = link.sent + 1
            link.due[lane].append(number)
        if link.cuts:
            self._hold(link, lane, frame, number)
        else:
            self._transmit(link, lane, frame, number)
        return True

    def _transmit(self, link: Connection, lane: Lane, frame: bytes, number: int) -> None:
        """number: of an ordered frame. 0: an unruly link may lose, repeat or delay the frame."""
        source = link.source
        delay_ms = link.delay_ms * (0.7 + 0.6 * source.random())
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
        """A frame has reached the other end of its link."""
        receiver = self._nodes[link.receiver]
        if life != link.life or not receiver.up:
            return
        if link.cuts:
            self._hold(link, lane, frame, number)
        elif number == 0:
            receiver.on_frame(link.sender, lane, frame)
        else:
            due, link.early[number] = link.due[lane], frame
            while due and due[0] in link.early and life == link.life:
                receiver.on_frame(link.sender, lane, link.early.pop(due.popleft()))

    def _hold(self, link: Connection, lane: Lane, frame: bytes, number: int) -> None:
        link.held.append((lane, frame, number))
        if not link.silence_timer:
            link.silence_timer = True
            self._clock.after(link.silence_ms, "silence", link, link.life)

    def silence(self, link: Connection, life: int) -> None:
        """Held frames have waited for the whole silence: break the connection if the link is still cut, or the process is gone.
        Its host may be back by now, without it.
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
        """Break a connection. The sender is told, and dials again."""
        if not link.up:
            return
        told = link.broken is not None
        self._down(link)
        sender = self._nodes[link.sender]
        if sender.up:
            if not told:
                sender.on_disconnected(link.receiver, False)
            self._dial_later(link)

    def break_some(self, link: Connection) -> None:
        """Break a connection, or only one of its lanes. The sender is told the same in both cases."""
        lane = link.source.choice((None, None, *Lane))
        if lane is None or not link.up or link.broken is not None:
            self.break_off(link)
            return
        link.broken = lane
        link.due[lane].clear()
        self._nodes[link.sender].on_disconnected(link.receiver, False)
        self._clock.after(link.source.uniform(*DIAL_MS), "call", self._dial_lane, link, link.life)

    def _dial_lane(self, link: Connection, life: int) -> None:
        """Connect the broken lane again. If that fails, the others break too."""
        if life != link.life:
            return
        sender, receiver = self._nodes[link.sender], self._nodes[link.receiver]
        if sender.answers and receiver.answers and self.reaches(link.sender, link.receiver) and self._proven(link):
            link.broken = None
            sender.on_connected(link.receiver)
        else:
            self.break_off(link)

    def refuse(self, pair: Link) -> None:
        """Break a connection because the receiver's host says that nobody listens."""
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
        link.refused = False
        link.arrives_ms = [0.0] * LANES

    def _dial_later(self, link: Connection) -> None:
        if not link.dialing:
            link.dialing = True
            self._clock.after(link.source.uniform(*DIAL_MS), "dial", link)

    def dial(self, link: Connection) -> None:
        """Try to connect."""
        link.dialing = False
        sender, receiver = self._nodes[link.sender], self._nodes[link.receiver]
        if link.up or not sender.up or not link.wanted:
            return
        reaches = self.reaches(link.sender, link.receiver)
        if not sender.answers or not reaches or not receiver.host_up or link.barred:
            if link.barred and reaches and sender.answers and receiver.answers:
                self.tell_barred(link.sender, link.receiver)
            self._dial_later(link)
        elif not receiver.up:
            if not link.refused:
                link.refused = True
                sender.on_disconnected(link.receiver, True)
            self._dial_later(link)
        elif not receiver.answers or not self._proven(link) or not _introduced(sender, receiver):
            self._dial_later(link)
        else:
            link.up = True
            link.life += 1
            sender.on_connected(link.receiver)

    def _proven(self, link: Connection) -> bool:
        return self.believes(link.receiver, link.sender) and self.believes(link.sender, link.receiver)

    def reaches(self, sender: NodeId, receiver: NodeId) -> bool:
        """Whether packets pass in both directions."""
        return not self.links[(sender, receiver)].cuts and not self.links[(receiver, sender)].cuts

    def connect(self, pair: Link) -> None:
        """Like `PeerTransport.connect`."""
        if not self.links[pair].wanted:
            self.links[pair].wanted = True
            self._dial_later(self.links[pair])

    def bar(self, node: NodeId, removed: NodeId) -> None:
        """Like `PeerTransport.bar`: `node` neither dials nor accepts a removed node."""
        outward, inward = self.links[(node, removed)], self.links[(removed, node)]
        outward.wanted = False
        self._down(outward)
        if not inward.barred:
            inward.barred = True
            self.break_off(inward)

    def process_gone(self, node: NodeId, host_down: bool) -> None:
        """The process of `node` has ended. Its own connections vanish. Those of others break at once, or after a silence."""
        for link in self.links.values():
            if link.sender == node:
                self._down(link)
            elif link.receiver == node and link.up:
                if host_down:
                    self._clock.after(SILENCE_MS, "silence", link, link.life)
                else:
                    self._clock.after(link.delay_ms, "reset", link, link.life)

    def process_new(self, node: NodeId) -> None:
        """A new process of `node` listens: connections to the old process break, and the new one dials."""
        for link in self.links.values():
            if self.dials_on_request:
                link.wanted = link.wanted and link.sender != node
                link.barred = link.barred and link.receiver != node
            if link.receiver == node and link.up:
                self.break_off(link)
            elif link.sender == node or (link.receiver == node and self._nodes[link.sender].up):
                self._dial_later(link)

    def reset(self, link: Connection, life: int) -> None:
        """The receiver's host has answered with a reset."""
        if life == link.life:
            self.break_off(link)


def _introduced(one: Endpoint, other: Endpoint) -> bool:
    """The handshake. Each end refuses a process with a lower boot generation than it has met before."""
    if other.generations_met.get(one.name, 0) > one.generation or one.generations_met.get(other.name, 0) > other.generation:
        return False
    other.generations_met[one.name], one.generations_met[other.name] = one.generation, other.generation
    return True
