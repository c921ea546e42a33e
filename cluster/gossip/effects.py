"""The events that `Gossip.step` accepts, and the effects that it returns.

`Gossip.members()` returns a `MemberView` of every other node. `Effects.changes` reports every change to that view, and
`Effects.cut` the changes that are stable enough to act on. The system shard's membership changes reach gossip through
`Removed`.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from cluster.gossip.messages import Address, Alive, ForeignVersion, Load, State, Tags
from cluster.ids import NodeId

Endpoint = tuple[str, int]
"""A host and gossip port."""


@dataclass(frozen=True, slots=True)
class Datagram:
    """An incoming gossip datagram. `source` is the sender's network address."""

    source: Endpoint
    data: bytes


@dataclass(frozen=True, slots=True)
class StreamRequested:
    """An incoming gossip request, which another node sent over a stream. The StreamReply must carry the same `stream` ID."""

    stream: int
    data: bytes


@dataclass(frozen=True, slots=True)
class StreamReplied:
    """The response to the StreamRequest with this ID."""

    request: int
    data: bytes


@dataclass(frozen=True, slots=True)
class StreamFailed:
    """A report that the StreamRequest with this ID failed without a response."""

    request: int


@dataclass(frozen=True, slots=True)
class Tick:
    """The timer event for `Gossip.deadline_ms`. It needs no handler, because `Gossip.step` always does all due work."""


@dataclass(frozen=True, slots=True)
class Awake:
    """A hint that the process is already awake, so a protocol period that is due soon can start now.

    An idle node then does not have to wake up again to start the period. The average period is unchanged.
    """


@dataclass(frozen=True, slots=True)
class SetHints:
    """A request to gossip this node's hints about shard leadership. `step` raises TooLarge if the hints are too long."""

    hints: bytes


@dataclass(frozen=True, slots=True)
class SetLoad:
    """A request to gossip this node's load. `Gossip` fills in the node, generation and sequence."""

    load: Load


@dataclass(frozen=True, slots=True)
class SetAddress:
    """A notification that this node's address has changed."""

    address: Address


@dataclass(frozen=True, slots=True)
class SetSeeds:
    """A request to replace the seed addresses at which this node looks for other nodes."""

    seeds: tuple[Endpoint, ...]


@dataclass(frozen=True, slots=True)
class Leave:
    """A request to leave the cluster gracefully.

    The caller should keep running the state machine for a few gossip intervals, so that other nodes learn of the departure.
    """


@dataclass(frozen=True, slots=True)
class Rejoin:
    """A request to rejoin the cluster after a Leave."""


@dataclass(frozen=True, slots=True)
class SavedMembers:
    """The members saved by an earlier run of this node, which may include the node itself.

    They are probed like any other member, but are not broadcast.
    """

    members: Iterable[Alive]


@dataclass(frozen=True, slots=True)
class Removed:
    """A notification that nodes were permanently removed. Gossip forgets them and rejects all messages from or about them.

    nodes: the removed nodes. The list may repeat earlier ones, and the event may be delayed or duplicated.
    members_epoch: the version of the cluster's authoritative member list.
    """

    nodes: Iterable[NodeId]
    members_epoch: int


@dataclass(frozen=True, slots=True)
class Stalled:
    """A report that this process was stalled for `duration_ms`, ending now.

    Suspicion timers are extended by that time, and a probe that was in flight during the stall does not make its target a
    suspect.
    """

    duration_ms: int


@dataclass(frozen=True, slots=True)
class DataPath:
    """A report of whether the data path (the Raft connections) currently reaches a member's process.

    During a probe, a working data path counts as an ack.
    """

    node: NodeId
    generation: int
    works: bool


Event = (
    Datagram
    | StreamRequested
    | StreamReplied
    | StreamFailed
    | Tick
    | Awake
    | SetHints
    | SetLoad
    | SetAddress
    | SetSeeds
    | Leave
    | Rejoin
    | SavedMembers
    | Removed
    | Stalled
    | DataPath
)


@dataclass(frozen=True, slots=True)
class MemberView:
    """An immutable snapshot of this node's view of one cluster member.

    since_ms: when the member entered `state`, on this node's clock.
    accusers: if the member is suspect or dead, the nodes whose own probes of it failed.
    hints, load: the latest values that the member published, or empty and None if there are none.
    """

    node: NodeId
    generation: int
    incarnation: int
    state: State
    address: Address
    tags: Tags
    hints: bytes
    load: Load | None
    since_ms: int
    accusers: tuple[NodeId, ...]


@dataclass(frozen=True, slots=True)
class MemberChange:
    """A change in this node's view of a member: it joined, changed state, restarted or published new data.

    before: its previous state, or None if it is new.
    """

    member: MemberView
    before: State | None


@dataclass(frozen=True, slots=True)
class Cut:
    """A batch of changes to the published membership, which is the member list that the rest of the node sees.

    Changes are collected for about 100 ms, and flapping is damped. If a member goes down and restarts within one batch, the
    batch omits it, and only `Effects.changes` reports the restart.

    number: increases by one with each batch.
    up: the members that joined or returned. Suspects count as up.
    down: the members that died.
    left: the members that left gracefully.
    """

    number: int
    up: tuple[MemberView, ...]
    down: tuple[MemberView, ...]
    left: tuple[MemberView, ...]


@dataclass(frozen=True, slots=True)
class StreamRequest:
    """An instruction to open a stream to `target` and send `data`. The result is a StreamReplied or StreamFailed event."""

    request: int
    target: Endpoint
    data: bytes


@dataclass(frozen=True, slots=True)
class StreamReply:
    """An instruction to respond to a StreamRequested and close the stream. Empty data closes it without a response."""

    stream: int
    data: bytes


@dataclass(slots=True)
class Effects:
    """The output of one call to `Gossip.step`. Each list is ordered, but there is no order between lists.

    changes: every change in this node's view of a member.
    cut: a batch of changes to the published membership, if one is due.
    foreign: if a packet arrived that this release cannot read, the protocol versions that its sender supports.
    data_paths: the members that do not respond to pings. For each, the caller reports in a `DataPath` event whether the Raft
    connections still reach that member.
    superseded_by: if other nodes know of a newer process with this node's ID, the generation of that process. Otherwise 0.
    """

    datagrams: list[tuple[Endpoint, bytes]] = field(default_factory=list)
    requests: list[StreamRequest] = field(default_factory=list)
    replies: list[StreamReply] = field(default_factory=list)
    changes: list[MemberChange] = field(default_factory=list)
    cut: Cut | None = None
    foreign: ForeignVersion | None = None
    data_paths: list[NodeId] = field(default_factory=list)
    superseded_by: int = 0
