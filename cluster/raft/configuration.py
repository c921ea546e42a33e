"""The rules for configuration changes, and the encoding of configurations in the log (paper section 6, thesis 4).

A change of voters uses joint consensus. In a joint configuration, `voters` holds the new voters and `outgoing` the old ones,
and elections and commits need a majority of each (thesis 4.3). A change that affects only learners needs no joint
configuration, because the quorum stays the same.

    add       a new replica starts as a learner, because a voter with an empty log would delay commits (trap 44)
    promote   learner to voter, by joint consensus
    demote    voter to learner, by joint consensus; it still votes in `outgoing` until the joint configuration ends
    remove    learners only, so that no replica is removed while it counts toward a quorum

A configuration entry is the byte 0xC1 followed by MessagePack. The owner's entries are MessagePack arrays, and MessagePack
never uses 0xC1, so the two cannot be confused. Proposals that begin with 0xC1 are still rejected.

Invariants: across each step of `next_configuration` and `leave_joint`, every quorum of the old configuration intersects every
quorum of the new one. Replica IDs only increase: `highest` is kept after its replica is removed (trap 12).
"""

from __future__ import annotations

from functools import lru_cache
from itertools import pairwise

import msgspec

from cluster.errors import ChangePending, InvalidRequest
from cluster.foundation.decoding import UNDECODABLE
from cluster.ids import LogIndex, NodeId, ReplicaId
from cluster.raft.messages import Configuration, ReplicaNodes, Run

TAG = 0xC1
MEMBERS_MAX = 64
"""The maximum number of voters and learners in one group."""
OTHERS_SHARED_MAX = 1024
"""The size of the cache that lets groups share the results of `others_of`."""
_TAG_BYTES = bytes([TAG])


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Configuration).decode


def encode(configuration: Configuration) -> bytes:
    """Return the payload of a configuration entry."""
    return _TAG_BYTES + _encode(configuration)


def decode(payload: bytes) -> Configuration:
    """Decode a configuration entry. Raises InvalidRequest if it is malformed or inconsistent."""
    if payload[:1] != _TAG_BYTES:
        raise InvalidRequest("the entry is not a configuration entry")
    try:
        configuration = _decode(memoryview(payload)[1:])
    except UNDECODABLE as error:
        raise InvalidRequest(f"cannot decode a configuration entry: {error}") from error
    check(configuration)
    return configuration


def entries_in(run: Run) -> list[tuple[LogIndex, Configuration]]:
    """Return the configurations in a run, with their indexes. Raises InvalidRequest if one is invalid."""
    if max(run.payloads) < _TAG_BYTES:
        return []  # the common case: one comparison per entry, in C
    return [
        (LogIndex(run.first_index + offset), decode(payload))
        for offset, payload in enumerate(run.payloads)
        if payload[:1] == _TAG_BYTES
    ]


def is_reserved(payloads: list[bytes]) -> bool:
    """Whether any of these payloads would be interpreted as a configuration."""
    return max(payloads) >= _TAG_BYTES and any(payload[:1] == _TAG_BYTES for payload in payloads)


def without_configurations(run: Run) -> Run:
    """Return the run as the owner sees it, with configurations replaced by empty payloads."""
    return Run(run.first_index, run.term, [b"" if payload[:1] == _TAG_BYTES else payload for payload in run.payloads])


def voters_of(configuration: Configuration) -> tuple[ReplicaId, ...]:
    """Return all voters, including outgoing ones, sorted."""
    if not configuration.outgoing:
        return configuration.voters
    return tuple(sorted({*configuration.voters, *configuration.outgoing}))


def members_of(configuration: Configuration) -> tuple[ReplicaId, ...]:
    """Return all replicas that receive the log (voters, outgoing voters and learners), sorted."""
    return tuple(sorted({*configuration.voters, *configuration.learners, *configuration.outgoing}))


@lru_cache(maxsize=OTHERS_SHARED_MAX)
def others_of(configuration: Configuration, replica: ReplicaId) -> tuple[ReplicaId, ...]:
    """Return all members except `replica`, sorted. Cached so that thousands of identical groups can share one tuple."""
    return tuple(member for member in members_of(configuration) if member != replica)


def highest_of(configuration: Configuration) -> ReplicaId:
    """Return the highest replica ID that the group has ever used."""
    return max(configuration.highest, *members_of(configuration), ReplicaId(0))


def check(configuration: Configuration) -> None:
    """Raise InvalidRequest unless the configuration is consistent."""
    for ids in (configuration.voters, configuration.learners, configuration.outgoing):
        if any(a >= b for a, b in pairwise(ids)) or (ids and ids[0] <= 0):
            raise InvalidRequest("the replica IDs in a configuration must be positive, sorted and unique")

    if not configuration.voters:
        raise InvalidRequest("the configuration must have at least one voter")
    if set(configuration.voters) & set(configuration.learners):
        raise InvalidRequest("a replica cannot be both a voter and a learner")
    if not set(configuration.outgoing) <= {*configuration.voters, *configuration.learners}:
        raise InvalidRequest("an outgoing voter must remain a voter or a learner")
    if len(members_of(configuration)) > MEMBERS_MAX:
        raise InvalidRequest(f"at most {MEMBERS_MAX} replicas are allowed in a Raft group")

    configuration.lineage.check()
    if configuration.places:
        if tuple([replica for replica, _ in configuration.places]) != members_of(configuration):
            raise InvalidRequest("the placement must list exactly the replicas of the group, sorted by ID")
        if len({node for _, node in configuration.places}) != len(configuration.places):
            raise InvalidRequest("a node cannot host more than one replica of a Raft group")


def next_configuration(
    now: Configuration, voters: tuple[ReplicaId, ...], learners: tuple[ReplicaId, ...], places: ReplicaNodes = ()
) -> Configuration:
    """Return the first configuration of a change from `now` to the given voters and learners.

    The result is a joint configuration if the voters change, and otherwise the target itself. `places` gives the nodes of new
    replicas. Raises ChangePending if `now` is joint, and InvalidRequest if the target is inconsistent or needs more than one
    change.
    """
    if now.outgoing:
        raise ChangePending("cannot change membership while a joint configuration is in effect")

    old = {*now.voters, *now.learners}
    highest = highest_of(now)
    new = {*voters, *learners}
    for replica in sorted(new - old):
        if replica <= highest:
            raise InvalidRequest(f"cannot reuse replica ID {replica}: new IDs must be greater than {highest}")
        if replica in voters:
            raise InvalidRequest(f"replica {replica} is new and must start as a learner")
    for replica in now.voters:
        if replica not in new:
            raise InvalidRequest(f"cannot remove replica {replica}: it is a voter; demote it to a learner first")

    highest = max(highest, *new, ReplicaId(0))
    goal = Configuration(
        voters, learners, (), highest, _place_members(now, new, places), now.recovered, now.lines, now.inherited
    )
    check(goal)
    if (voters, learners) == (now.voters, now.learners):
        raise InvalidRequest("the requested configuration is already in effect")

    if voters == now.voters:
        return goal
    return msgspec.structs.replace(goal, outgoing=now.voters)


def _place_members(now: Configuration, members: set[ReplicaId], places: ReplicaNodes) -> ReplicaNodes:
    """Return the node of each member. A replica never changes its node."""
    known: dict[ReplicaId, NodeId] = dict(now.places)
    for replica, node in places:
        if known.setdefault(replica, node) != node:
            raise InvalidRequest(f"cannot move replica {replica} from {known[replica]}; add a new replica on {node} instead")
    return tuple(sorted((replica, node) for replica, node in known.items() if replica in members))


def single_survivor(now: Configuration, survivor: ReplicaId, node: NodeId, index: LogIndex, timeline: int = 0) -> Configuration:
    """Return the configuration with which a group continues from one surviving replica after a quorum loss.

    index: the index of the entry that holds the configuration.
    timeline: passed to `Lineage.with_fork`, which raises InvalidRequest if it is out of range.

    This is the only step that violates the module's invariant. The caller must ensure that no majority of `now` can ever form
    again (`cluster.shard.recovery.planner`).
    """
    assert survivor > highest_of(now), "the survivor must continue under an unused replica ID"
    lineage = now.lineage.with_fork(index, timeline)
    return Configuration((survivor,), (), (), survivor, ((survivor, node),), lineage.forks, lineage.timelines)


def leave_joint(joint: Configuration) -> Configuration:
    """Return the configuration that follows a joint one: C_new in thesis 4.3."""
    assert joint.outgoing, "the configuration must be joint"
    return msgspec.structs.replace(joint, outgoing=())
