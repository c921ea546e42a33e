"""This node's view of one member: its state, reachability and recent history."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import Final

from cluster.gossip.effects import MemberView
from cluster.gossip.messages import ACCUSERS_MAX, Accuser, Alive, Dead, Hints, Left, Load, State, StateUpdate, Suspect
from cluster.gossip.suspicion import Suspicion
from cluster.ids import NodeId

EPISODES_MAX: Final = 16
"""The number of state changes kept per member."""


class Transition(enum.StrEnum):
    """A kind of change in this node's view of a member. The values are shown to operators."""

    SUSPECTED = "suspected"
    CONFIRMED = "confirmed"
    REFUTED = "refuted"
    DIED = "died"
    LEFT = "left"
    RETURNED = "returned"
    RESTARTED = "restarted"


@dataclass(frozen=True, slots=True)
class StateChange:
    """A recorded change in a member's state, which shows operators which nodes accused the member and why.

    at_ms: the time on this node's clock.
    teller: the node whose packet reported the change. It is this node if one of its own probes or timers caused the change.
    accusers: the nodes whose probes of the member failed, with the network paths that each one tried.
    generation, incarnation: the member's identity at that time.
    """

    at_ms: int
    what: Transition
    teller: NodeId
    accusers: tuple[Accuser, ...]
    generation: int
    incarnation: int


def append_episode(episodes: tuple[StateChange, ...], episode: StateChange) -> tuple[StateChange, ...]:
    return (*episodes[1 - EPISODES_MAX :], episode)


@dataclass(frozen=True, slots=True)
class PathsView:
    """A snapshot of a member's reachability over each network path.

    datagram, stream, data: whether each path worked when it was last tried, or None if it was never tried. `data` stands for
    the Raft connections.
    rtt_ms: the smoothed round-trip time, or None before the first ack.
    """

    datagram: bool | None
    stream: bool | None
    data: bool | None
    rtt_ms: float | None


class Reachability:
    """The reachability of a member's process over three paths: datagrams, gossip streams and the Raft connections.

    The paths can fail independently, and one working path keeps the member alive. The round-trip time is estimated as in TCP
    (Jacobson 1988).

    probed_ms: when the member was last probed.
    """

    __slots__ = ("_deviation_ms", "_smoothed_ms", "data", "datagram", "probed_ms", "stream")

    def __init__(self) -> None:
        self.datagram: bool | None = None
        self.stream: bool | None = None
        self.data: bool | None = None
        self.probed_ms = 0
        self._smoothed_ms: float | None = None
        self._deviation_ms = 0.0

    def record(self, rtt_ms: float) -> None:
        if self._smoothed_ms is None:
            self._smoothed_ms = rtt_ms
            self._deviation_ms = rtt_ms / 2
            return
        error_ms = rtt_ms - self._smoothed_ms
        self._smoothed_ms += error_ms / 8
        self._deviation_ms += (abs(error_ms) - self._deviation_ms) / 4

    @property
    def rtt_ms(self) -> float:
        """The smoothed round-trip time, or 0 before the first ack."""
        return self._smoothed_ms or 0.0

    @property
    def rtt_high_ms(self) -> float | None:
        """A high estimate of the round-trip time, which is rarely exceeded, or None before the first ack."""
        return None if self._smoothed_ms is None else self._smoothed_ms + 4 * self._deviation_ms

    def view(self) -> PathsView:
        return PathsView(self.datagram, self.stream, self.data, self._smoothed_ms)


@dataclass(slots=True)
class Member:
    """The entry for another node in this node's member table.

    suspicion: the suspicion timer, which is set if and only if the state is SUSPECT.
    taught: whether anti-entropy shares this entry with other nodes. Entries of long-dead members are not shared.
    place: the member's position in the `Population` index.
    """

    alive: Alive
    state: State
    since_ms: int
    accusers: tuple[Accuser, ...] = ()
    suspicion: Suspicion | None = None
    hints: Hints | None = None
    load: Load | None = None
    reach: Reachability = field(default_factory=Reachability)
    episodes: tuple[StateChange, ...] = ()
    taught: bool = True
    place: int = -1

    @property
    def held_accusers(self) -> tuple[Accuser, ...]:
        return tuple(self.suspicion.accusers.values()) if self.suspicion is not None else self.accusers

    @property
    def hints_sequence(self) -> int:
        return self.hints.sequence if self.hints is not None else 0

    def view(self) -> MemberView:
        alive = self.alive
        return MemberView(
            alive.node,
            alive.generation,
            alive.incarnation,
            self.state,
            alive.address,
            alive.tags,
            self.hints.data if self.hints is not None else b"",
            self.load,
            self.since_ms,
            tuple(accuser.node for accuser in self.held_accusers),
        )


@dataclass(slots=True)
class TransitionCounters:
    """The counts of member state transitions that this node has observed since startup.

    returned: the number of times that a member was declared dead although its process was alive.
    """

    suspected: int = 0
    refuted: int = 0
    died: int = 0
    returned: int = 0
    refute_ms: int = 0
    """The total duration of all refuted suspicions."""


def accusation(member: Member) -> StateUpdate:
    """Return the message that tells a member how this node sees it, so that it can refute that or learn of a newer process."""
    if member.state is State.SUSPECT:
        return Suspect(*identity_of(member.alive), member.held_accusers)
    if member.state is State.DEAD:
        return Dead(*identity_of(member.alive), member.accusers[:ACCUSERS_MAX])
    if member.state is State.LEFT:
        return Left(*identity_of(member.alive))
    return member.alive


def identity_of(alive: Alive) -> tuple[NodeId, int, int]:
    return alive.node, alive.generation, alive.incarnation


def raise_incarnation(alive: Alive, incarnation: int) -> Alive:
    if incarnation <= alive.incarnation:
        return alive
    return Alive(alive.node, alive.generation, incarnation, alive.address, alive.tags)
