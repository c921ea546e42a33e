"""The rules of configuration changes, and the encoding of configurations in the log (paper section 6, thesis 4).

A change of voters goes through a joint configuration. There `voters` are the new voters and `outgoing` the old ones, and
elections and commits need a majority of each (thesis 4.3). A change of learners alone needs no joint configuration, because no
quorum changes.

    add       a new replica starts as a learner: a voter that lacks the log would only hold up commits (trap 44)
    promote   learner to voter, through a joint configuration
    demote    voter to learner, through a joint configuration; it goes on voting in `outgoing` until that is left
    remove    learners only, so that no replica is removed while it still counts for a quorum

An entry with a configuration begins with the byte 0xC1, followed by msgpack. Other entries are msgpack arrays of the owner, and
MessagePack never uses 0xC1, so the two cannot be confused. Proposals that begin with 0xC1 are refused all the same.

Invariant: every step of `next_configuration` and `leave_joint` keeps some voter majority of the one configuration intersecting
every voter majority of the other. Ids only rise: `highest` outlives the replica that had it (trap 12).
"""

from __future__ import annotations

from functools import lru_cache
from itertools import pairwise

import msgspec

from cluster.decoding import UNDECODABLE
from cluster.errors import ChangePending, InvalidRequest
from cluster.ids import LogIndex, NodeId, ReplicaId
from cluster.raft.messages import Configuration, Places, Run

TAG = 0xC1
MEMBERS_MAX = 64
"""Voters and learners of one group."""
OTHERS_SHARED_MAX = 1024
"""How many results of `others_of` are kept for sharing."""
_TAG_BYTES = bytes([TAG])


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Configuration).decode


def encode(configuration: Configuration) -> bytes:
    """The payload of a configuration entry."""
    return _TAG_BYTES + _encode(configuration)


def decode(payload: bytes) -> Configuration:
    """Raises InvalidRequest when the payload is not a sound configuration entry."""
    if payload[:1] != _TAG_BYTES:
        raise InvalidRequest("an entry is not the configuration that it should be")
    try:
        configuration = _decode(memoryview(payload)[1:])
    except UNDECODABLE as error:
        raise InvalidRequest(f"a configuration entry cannot be read: {error}") from error
    check(configuration)
    return configuration


def entries_in(run: Run) -> list[tuple[LogIndex, Configuration]]:
    """Configuration entries of a run with their indexes. Raises InvalidRequest for one that is not sound."""
    if max(run.payloads) < _TAG_BYTES:
        return []  # the common case: one comparison per entry, in C
    return [
        (LogIndex(run.first_index + place), decode(payload))
        for place, payload in enumerate(run.payloads)
        if payload[:1] == _TAG_BYTES
    ]


def is_reserved(payloads: list[bytes]) -> bool:
    """Whether one of these payloads would be read as a configuration."""
    return max(payloads) >= _TAG_BYTES and any(payload[:1] == _TAG_BYTES for payload in payloads)


def without_configurations(run: Run) -> Run:
    """The run as the owner sees it: configurations are empty payloads, with nothing to apply."""
    return Run(run.first_index, run.term, [b"" if payload[:1] == _TAG_BYTES else payload for payload in run.payloads])


def voters_of(configuration: Configuration) -> tuple[ReplicaId, ...]:
    """All voters, the outgoing ones included, sorted."""
    if not configuration.outgoing:
        return configuration.voters
    return tuple(sorted({*configuration.voters, *configuration.outgoing}))


def members_of(configuration: Configuration) -> tuple[ReplicaId, ...]:
    """All replicas that get the log: voters, outgoing voters and learners. Sorted."""
    return tuple(sorted({*configuration.voters, *configuration.learners, *configuration.outgoing}))


@lru_cache(maxsize=OTHERS_SHARED_MAX)
def others_of(configuration: Configuration, replica: ReplicaId) -> tuple[ReplicaId, ...]:
    """All members except `replica`, sorted. Equal groups, of which a node has thousands, share one tuple."""
    return tuple(member for member in members_of(configuration) if member != replica)


def highest_of(configuration: Configuration) -> ReplicaId:
    """The highest id that the group has ever used."""
    return max(configuration.highest, *members_of(configuration), ReplicaId(0))


def check(configuration: Configuration) -> None:
    """Raise InvalidRequest unless the configuration is consistent."""
    for ids in (configuration.voters, configuration.learners, configuration.outgoing):
        if any(a >= b for a, b in pairwise(ids)) or (ids and ids[0] <= 0):
            raise InvalidRequest("ids of a configuration are positive, sorted and each there once")
    if not configuration.voters:
        raise InvalidRequest("a group needs voters")
    if set(configuration.voters) & set(configuration.learners):
        raise InvalidRequest("a replica is either a voter or a learner")
    if not set(configuration.outgoing) <= {*configuration.voters, *configuration.learners}:
        raise InvalidRequest("an outgoing voter stays at least a learner")
    if len(members_of(configuration)) > MEMBERS_MAX:
        raise InvalidRequest(f"a group has at most {MEMBERS_MAX} replicas")
    configuration.lineage.check()
    if configuration.places:
        if tuple([replica for replica, _ in configuration.places]) != members_of(configuration):
            raise InvalidRequest("places name every replica of the group once, sorted, and no other")
        if len({node for _, node in configuration.places}) != len(configuration.places):
            raise InvalidRequest("a node holds at most one replica of a group")


def next_configuration(
    now: Configuration, voters: tuple[ReplicaId, ...], learners: tuple[ReplicaId, ...], places: Places = ()
) -> Configuration:
    """The first configuration on the way from `now` to these voters and learners: a joint one if voters change, else the goal.

    places: the nodes of new replicas. Raises ChangePending inside a joint configuration, InvalidRequest when the goal is not
    consistent or needs more than one change.
    """
    if now.outgoing:
        raise ChangePending("a joint configuration must be left first")
    old, highest = {*now.voters, *now.learners}, highest_of(now)
    new = {*voters, *learners}
    for replica in sorted(new - old):
        if replica <= highest:
            raise InvalidRequest(f"replica id {replica} was used before: ids up to {highest} are never used again")
        if replica in voters:
            raise InvalidRequest(f"replica {replica} is new: it starts as a learner")
    for replica in now.voters:
        if replica not in new:
            raise InvalidRequest(f"replica {replica} votes: demote it to a learner before it is removed")
    highest = max(highest, *new, ReplicaId(0))
    goal = Configuration(voters, learners, (), highest, _placed(now, new, places), now.recovered, now.lines, now.inherited)
    check(goal)
    if (voters, learners) == (now.voters, now.learners):
        raise InvalidRequest("that is the configuration already")
    if voters == now.voters:
        return goal
    return msgspec.structs.replace(goal, outgoing=now.voters)


def _placed(now: Configuration, members: set[ReplicaId], places: Places) -> Places:
    """The nodes of these members. A replica never changes its node."""
    known: dict[ReplicaId, NodeId] = dict(now.places)
    for replica, node in places:
        if known.setdefault(replica, node) != node:
            raise InvalidRequest(f"replica {replica} runs at {known[replica]} and does not move; add another one at {node}")
    return tuple(sorted((replica, node) for replica, node in known.items() if replica in members))


def single_survivor(now: Configuration, survivor: ReplicaId, node: NodeId, index: LogIndex, line: int = 0) -> Configuration:
    """The configuration with which a group goes on from one survivor after it lost its majority. Entry `index` holds it.
    line: see `Lineage.forked`, which raises InvalidRequest.

    This is the only step that breaks the invariant of this module. The caller makes sure that no majority of `now` ever comes
    back (`cluster.placement.recovery`).
    """
    assert survivor > highest_of(now), "the survivor goes on under an id that the group never used"
    lineage = now.lineage.forked(index, line)
    return Configuration((survivor,), (), (), survivor, ((survivor, node),), lineage.forks, lineage.lines)


def leave_joint(joint: Configuration) -> Configuration:
    """The configuration after a joint one: C_new of thesis 4.3."""
    assert joint.outgoing, "only a joint configuration is left"
    return msgspec.structs.replace(joint, outgoing=())
