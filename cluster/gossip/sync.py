"""Anti-entropy between the member tables of two nodes, at a cost proportional to their differences.

A table is divided into 64 buckets by a hash of the node ID, and each bucket has a hash of its contents. The initiator sends
these hashes, and the peer responds with the entries of the buckets that differ. The initiator then sends its newer records and
requests those that it is missing. This repairs lost updates, speeds up mass joins, and reunites the two sides of a healed
partition.

A node shares a tombstone, together with its age, for only half of the retention period. Otherwise two nodes could keep
reintroducing it to each other indefinitely.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.gossip.indexes import bucket_of
from cluster.gossip.member import Member
from cluster.gossip.members import Members
from cluster.gossip.messages import (
    RECORDS_MAX,
    DigestEntry,
    State,
    SyncDelta,
    SyncRecord,
    SyncReply,
    SyncRequest,
)
from cluster.ids import NodeId


def open_comparison(members: Members) -> SyncRequest:
    return SyncRequest(members.own, members.hashes.encode(), members.known)


def reply_to(members: Members, request: SyncRequest, now_ms: int) -> SyncReply:
    """Build the response to another table's bucket hashes."""
    if request.known == 0:
        records, more = _truncate([_own_record(members), *(_record(m, now_ms) for m in members if m.taught)])
        return SyncReply(0, [], records, more)
    buckets = members.hashes.differing(request.hashes)
    return SyncReply(buckets, entries(members, buckets), [], False)


def entries(members: Members, buckets: int) -> list[DigestEntry]:
    """Return the digest entries in the buckets of a bitmask, including this node's own."""
    if not buckets:
        return []
    found = [_entry(member) for member in members if member.taught and buckets >> bucket_of(member.alive.node) & 1]
    own = _own_record(members)
    if buckets >> bucket_of(own.alive.node) & 1:
        hints = own.hints.sequence if own.hints is not None else 0
        found.append(DigestEntry(own.alive.node, *own.alive.identity, own.state, hints))
    return found


def compare(members: Members, reply: SyncReply, now_ms: int) -> SyncDelta:
    """Compare the buckets of a reply, and return the records that are newer here and the members that are newer on the peer."""
    remote_versions = {entry.node: (entry.generation, entry.incarnation, entry.state, entry.hints) for entry in reply.entries}
    records = []
    wanted = []

    own = _own_record(members)
    if reply.buckets >> bucket_of(own.alive.node) & 1:
        own_version = (*own.alive.identity, own.state, own.hints.sequence if own.hints is not None else 0)
        if remote_versions.pop(own.alive.node, (-1, -1, State.ALIVE, 0)) < own_version:
            records.append(own)

    for member in members:
        if not reply.buckets >> bucket_of(member.alive.node) & 1:
            continue
        local = (member.alive.generation, member.alive.incarnation, member.state, member.hints_sequence)
        remote = remote_versions.pop(member.alive.node, None)
        if remote is not None and remote > local:
            wanted.append(member.alive.node)
        elif (remote is None or remote < local) and member.taught:
            records.append(_record(member, now_ms))

    remote_versions.pop(own.alive.node, None)
    wanted += [node for node in remote_versions if not members.is_removed(node)]
    return SyncDelta(_truncate(records)[0], wanted[:RECORDS_MAX])


def answer(members: Members, wanted: Iterable[NodeId], now_ms: int) -> list[SyncRecord]:
    """Return the requested records that this node has and still shares."""
    records = []
    for node in dict.fromkeys(wanted):
        if node == members.own.node:
            records.append(_own_record(members))
        elif (member := members.get(node)) is not None and member.taught:
            records.append(_record(member, now_ms))
    return _truncate(records)[0]


def _truncate(records: list[SyncRecord]) -> tuple[list[SyncRecord], bool]:
    return records[:RECORDS_MAX], len(records) > RECORDS_MAX


def _entry(member: Member) -> DigestEntry:
    return DigestEntry(member.alive.node, *member.alive.identity, member.state, member.hints_sequence)


def _own_record(members: Members) -> SyncRecord:
    return SyncRecord(members.own, State.LEFT if members.leaving else State.ALIVE, (), 0, members.own_hints, members.own_load)


def _record(member: Member, now_ms: int) -> SyncRecord:
    age_ms = max(0, now_ms - member.since_ms)
    return SyncRecord(member.alive, member.state, member.held_accusers, age_ms, member.hints, member.load)
