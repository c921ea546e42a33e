"""Checks Raft's safety properties (figure 3 of the paper) for all replicas, against the actual contents of their disks.

- Election safety: a term has at most one leader, elected by a quorum. A voter votes once per term, even across crashes.
- Log matching: an index and a term identify an entry and its predecessor.
- Leader completeness: a leader has every entry that was committed in earlier terms.
- State machine safety: only one entry is committed at each index.
- Durability: a node sends a vote or an acknowledgement, or commits an entry, only after the data is durable on the relevant
  disks, and does not lose it later. An acknowledgement from before a disk was wiped still counts.
- Leases: no leader is elected while an earlier leader has a lease.
- Time: the timestamps of a shard's entries never decrease.
- Commitment: a leader counts replicas only to commit entries of its own term (section 5.4.2).
- Configurations: quorums come from the configuration in force, successive configurations overlap (`configurations`), and a
  snapshot has the configuration that was in force at its entry.

After a node's turn, only that node's replicas are checked, because no others can have changed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.checker import Checker
from chaos.checkers.configurations import Configurations, is_quorum
from chaos.checkers.violation import Violation
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.configuration import TAG, voters_of
from cluster.raft.effects import LEADER, Role
from cluster.raft.messages import AppendEntriesReply, Configuration, HardState, RequestVote, RequestVoteReply, SnapshotMeta
from cluster.shard.map.map import bootstrap
from cluster.shard.messages.ready import RaftItem
from cluster.shard.model.entries import SPLIT_MARK, LogCommand, SplitEntry, decode_entry, decode_split
from cluster.shard.replica import ShardReplica
from cluster.shard.split import voters_alone
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


_CONFIGURATION = bytes([TAG])
_SPLIT = bytes([SPLIT_MARK])
_HEADER_BYTES = keys.CHECKSUM_BYTES + 8
_decode_hard_state = msgspec.msgpack.Decoder(HardState).decode
_decode_snapshot = msgspec.msgpack.Decoder(SnapshotMeta).decode


class Consensus(Checker):
    """A checker for Raft's safety properties. It observes disk writes, outgoing messages and each replica's state.

    committed: for each shard, the committed entries as (term, payload) by index.
    written_ms: when each entry (shard, index, term) was first written.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        limits = world.scenario.limits
        self.committed: dict[ShardId, dict[int, tuple[Term, bytes]]] = {}
        self._committed_in: dict[tuple[ShardId, int], Term] = {}
        self.commands: dict[tuple[ShardId, int], list[LogCommand]] = {}
        self.configurations = Configurations(bootstrap(world.first_names, limits.shards, limits.replication_factor))
        self._time_ms: dict[ShardId, int] = {}
        self._leaders: dict[tuple[ShardId, Term], ReplicaId] = {}
        self._votes: dict[tuple[ShardId, ReplicaId, Term], ReplicaId] = {}
        self._entries: dict[tuple[int, int, int], bytes] = {}
        self.written_ms: dict[tuple[int, int, int], float] = {}
        self._before: dict[tuple[int, int, int], Term] = {}
        self._acked: dict[tuple[ShardId, ReplicaId], tuple[Term, LogIndex]] = {}
        self._acked_by: dict[tuple[ShardId, NodeId], tuple[Term, LogIndex]] = {}
        self._seen: dict[tuple[ShardId, ReplicaId], tuple[int, Term, LogIndex, LogIndex, LogIndex]] = {}

    # -- disk writes -------------------------------------------------------------------------------------------------

    def wrote(self, node: NodeId, batch: Batch) -> None:
        """Check that all nodes write the same value for an entry (shard, index, term)."""
        if self.world.nodes[node].wiped:
            return
        for family, key, value, _ in batch.operations:
            if family is not Family.LOG or value is None:
                continue
            place = (int.from_bytes(key[:4], "big"), keys.log_entry_index(key), _term_in(value))
            if place[0] >= keys.aside(ShardId(0)):
                continue  # a copy of a stopped replica, which is no member of any group
            known = self._entries.get(place)
            if known is None:
                self._entries[place] = value
                self.written_ms[place] = self.world.now_ms
                if value[_HEADER_BYTES : _HEADER_BYTES + 1] == _CONFIGURATION:
                    shard, index, term = ShardId(place[0]), LogIndex(place[1]), Term(place[2])
                    self.configurations.written(shard, index, term, value[_HEADER_BYTES:])
            elif known != value:
                raise Violation(
                    "log matching", f"log matching: {node} wrote a second, different entry at (shard, index, term) {place}"
                )

    # -- outgoing messages -------------------------------------------------------------------------------------------

    def sent(self, node: SimulatedNode, receiver: NodeId, item: RaftItem) -> None:
        message = item.message
        if type(message) is AppendEntriesReply:
            if not message.rejected:
                self._acknowledged(node, receiver, item.shard, message)
        elif type(message) is RequestVoteReply:
            if message.granted and not message.pre:
                self._voted(node, item.shard, item.sender, message.term, item.receiver)
        elif type(message) is RequestVote and not message.pre:
            self._voted(node, item.shard, item.sender, message.term, item.sender)

    def _voted(self, node: SimulatedNode, shard: ShardId, voter: ReplicaId, term: Term, candidate: ReplicaId) -> None:
        if node.wiped:
            return  # a wiped replica has forgotten its votes; its peers fence it and must not count this one (trap 11)
        first = self._votes.setdefault((shard, voter, term), candidate)
        if first != candidate:
            raise Violation(
                "election safety",
                f"replica {voter} of shard {shard} voted twice in term {term}: for {first}, then for {candidate}",
            )
        state = _durable_hard_state(node, shard)
        if state is not None and (state.term < term or (state.term == term and state.vote != candidate)):
            raise Violation(
                "durability", f"{node.name} sent its vote for term {term} of shard {shard} before it was durable ({state})"
            )

    def _acknowledged(self, node: SimulatedNode, receiver: NodeId, shard: ShardId, reply: AppendEntriesReply) -> None:
        if node.wiped:
            return
        index, disk, replica = reply.index, node.disk, node.core.replicas.get(shard)
        if replica is None:
            return  # the replica was removed in this turn, so its acknowledgement does not count
        held = disk.durable(Family.LOG, keys.log_entry(shard, index)) is not None or index <= self._durable_snapshot(
            node, shard
        )
        if not held and replica.raft.term > reply.term:
            return  # the sync persisted the entry, but also its truncation by a later leader
        if not held:
            raise Violation("durability", f"{node.name} acknowledged entry {index} of shard {shard} before it was durable")
        if (state := _durable_hard_state(node, shard)) is not None and state.term < reply.term:
            raise Violation("durability", f"{node.name} acknowledged entries of shard {shard} before their term was durable")
        acknowledged = (reply.term, index)
        self._acked[(shard, replica.replica)] = max(self._acked.get((shard, replica.replica), acknowledged), acknowledged)
        self._acked_by[(shard, node.name)] = max(self._acked_by.get((shard, node.name), acknowledged), acknowledged)
        leader = self.world.nodes[receiver]
        leading = leader.core.replicas.get(shard) if leader.up else None
        led = leading.raft if leading is not None else None
        if led is None or led.role is not Role.LEADER or led.term != reply.term or replica.raft.term != reply.term:
            return
        both = max(led.snapshot.index, replica.raft.snapshot.index) < index <= min(led.last_index, replica.raft.last_index)
        if both and led.term_of(index) != replica.raft.term_of(index):
            raise Violation(
                "log matching",
                f"{node.name} acknowledged entry {index} of shard {shard}, but stores a different entry at that index",
            )

    def _durable_snapshot(self, node: SimulatedNode, shard: ShardId) -> int:
        key = keys.shard_meta(shard, keys.SHARD_SNAPSHOT)
        if (Family.META, key) in node.disk.rotten:
            return 1 << 62
        stored = node.disk.durable(Family.META, key)
        return 0 if stored is None else _decode_snapshot(keys.unseal(Family.META, key, stored)).index

    # -- the state of a node -----------------------------------------------------------------------------------------

    def booted(self, node: SimulatedNode) -> None:
        for shard, replica in node.core.replicas.items():
            self._seen.pop((shard, replica.replica), None)
            self._remembers(node, shard, replica)

    def stepped(self, node: SimulatedNode) -> None:
        if node.wiped:
            return
        for shard, replica in node.core.replicas.items():
            state = replica.raft._state
            leads = state.role is LEADER
            now = (leads, state.term, state.commit_index, state.log.last_index, state.log.persisted)
            before = self._seen.get((shard, replica.replica))
            if now == before:
                continue
            raft = replica.raft
            self._seen[(shard, replica.replica)] = now
            self._configured(node, shard, replica)
            self._remembers(node, shard, replica)
            self._persisted(node, shard, replica)
            counted = leads and before is not None and before[:2] == (True, raft.term) and raft.commit_index > before[2]
            if counted and raft.term_of(raft.commit_index) != raft.term:
                raise Violation(
                    "commitment",
                    f"{node.name} committed entry {raft.commit_index} of an earlier term "
                    f"by counting replicas in term {raft.term}",
                )
            known = before[3] if before is not None else raft.snapshot.index
            self._matches(shard, replica, LogIndex(min(known, raft.commit_index)))
            start = max(before[2] if before is not None else 0, raft.snapshot.index)
            for index in range(start + 1, raft.commit_index + 1):
                self._commits(node, shard, replica, index)
            if leads and (before is None or not before[0] or before[1] != raft.term):
                self._leads(node, shard, replica)

    def _remembers(self, node: SimulatedNode, shard: ShardId, replica: ShardReplica) -> None:
        """Check that a replica still has its vote of the current term, and the entries that it has acknowledged in it."""
        term, index = self._acked.get((shard, replica.replica), (Term(0), LogIndex(0)))
        raft = replica.raft
        granted = self._votes.get((shard, raft.replica, raft.term))
        if granted is not None and granted != raft.vote and not node.wiped:
            raise Violation("durability", f"{node.name} lost its vote for {granted} in term {raft.term} of shard {shard}")
        if raft.term == term and raft.last_index < index and not node.wiped:
            raise Violation(
                "durability",
                f"{node.name} acknowledged entry {index} of shard {shard} in term {term}, "
                f"but its log ends at {raft.last_index}",
            )

    def _persisted(self, node: SimulatedNode, shard: ShardId, replica: ShardReplica) -> None:
        """Check that a replica does not count an entry as durable while its disk still has the one that it replaced."""
        log = replica.raft._state.log
        key = keys.log_entry(shard, log.persisted)
        if not log.snapshot.index < log.persisted <= log.last_index or (Family.LOG, key) in node.disk.rotten:
            return
        stored = node.disk.durable(Family.LOG, key)
        if stored is not None and _term_in(stored) != log.term_of(log.persisted):
            raise Violation("durability", f"{node.name} counts entry {log.persisted} of shard {shard} as durable too early")

    def _configured(self, node: SimulatedNode, shard: ShardId, replica: ShardReplica) -> None:
        """Check that a snapshot has the configuration that was in force at its entry.

        A replica that joined later may have none: it needs no configuration until its log contains the one that added it.
        """
        meta = replica.raft.snapshot
        if meta.index in self.committed.get(shard, ()):
            counted = self.configurations.at_snapshot(shard, meta.index)
            found = meta.configuration
            if found.voters and found != counted:
                raise Violation(
                    "configurations",
                    f"{node.name}'s snapshot of shard {shard} at index {meta.index} "
                    f"has the configuration {found} instead of {counted}",
                )

    def _matches(self, shard: ShardId, replica: ShardReplica, known: LogIndex) -> None:
        """Check that each new entry in this log follows the same entry as in all other logs."""
        raft = replica.raft
        for index in range(max(known, raft.snapshot.index) + 1, raft.last_index + 1):
            term, before = raft.term_of(LogIndex(index)), raft.term_of(LogIndex(index - 1))
            first = self._before.setdefault((shard, index, term), before)
            if first != before:
                raise Violation(
                    "log matching",
                    f"log matching: entry {index} of term {term} in shard {shard} follows term "
                    f"{before} in one log and term {first} in another",
                )

    def _commits(self, node: SimulatedNode, shard: ShardId, replica: ShardReplica, index: int) -> None:
        term = replica.raft.term_of(LogIndex(index))
        log = self.committed.setdefault(shard, {})
        known = log.get(index)
        if known is not None:
            if known[0] != term:
                raise Violation(
                    "state machine safety",
                    f"{node.name} committed entry {index} of shard {shard} with term {term}, "
                    f"but other replicas committed it with term {known[0]}",
                )
            return
        value = self._entries[(shard, index, term)]
        payload = value[_HEADER_BYTES:]
        log[index] = (term, payload)
        self._committed_in[(shard, index)] = replica.raft.term
        configures = payload[:1] == _CONFIGURATION
        splits = payload[:1] == _SPLIT
        if splits:
            self._splits(shard, LogIndex(index), decode_split(payload))
        with_commands = payload and not configures and not splits
        self.commands[(shard, index)] = self._open(shard, index, payload) if with_commands else []
        if self.commands[(shard, index)]:
            self.world.committed(shard, index, self.commands[(shard, index)])
        if configures:
            self.configurations.committed(shard, LogIndex(index), term)
        holders = [
            name
            for name, other in self.world.nodes.items()
            if self._has(other, shard, index, value) or self._had(other, shard, replica.raft.term, index)
        ]
        if not any(_holds(holders, counted) for counted in self.configurations.possible(shard, LogIndex(index))):
            raise Violation(
                "durability",
                f"{node.name} committed entry {index} of shard {shard} without a quorum: "
                f"it is durable only on {holders or 'no node'}",
            )

    def _splits(self, shard: ShardId, index: LogIndex, entry: SplitEntry) -> None:
        """Check and record a split. The new shard starts with the same members and the same time."""
        counted = voters_alone(self.configurations.at_snapshot(shard, index))
        if entry.configuration != counted:
            raise Violation(
                "configurations",
                f"entry {index} splits shard {shard} with the configuration {entry.configuration}, "
                f"but {counted} is in effect there",
            )
        child = entry.split.child
        self.configurations.began(child, index, counted)
        self._time_ms.setdefault(child, self._time_ms.get(shard, 0))
        self.world.splits.committed(shard, index, entry)

    def _open(self, shard: ShardId, index: int, payload: bytes) -> list[LogCommand]:
        """The commands of an entry. Checks that its time is not before that of earlier entries."""
        entry = decode_entry(payload)
        before_ms = self._time_ms.get(shard, 0)
        if entry.now_ms < before_ms:
            raise Violation(
                "time",
                f"time went backwards: entry {index} of shard {shard} has the timestamp {entry.now_ms}, after {before_ms}",
            )
        self._time_ms[shard] = entry.now_ms
        self.world.known_clocks.stamped(shard, index, entry.now_ms)
        return entry.commands

    def _has(self, node: SimulatedNode, shard: ShardId, index: int, value: bytes) -> bool:
        key = keys.log_entry(shard, index)
        return value in (node.disk.durable(Family.LOG, key), node.disk.rotten.get((Family.LOG, key)))

    def _had(self, node: SimulatedNode, shard: ShardId, term: Term, index: int) -> bool:
        """Whether a wiped node acknowledged this entry to the leader of `term` before the wipe.

        The acknowledgement was valid at the time, and the leader cannot know that the disk has since been lost.
        """
        acked_in, acked = self._acked_by.get((shard, node.name), (Term(0), LogIndex(0)))
        return node.wiped and acked_in == term and acked >= index

    def _no_earlier_lease(self, leader: SimulatedNode, shard: ShardId, term: Term) -> None:
        for node in self.world.running():
            replica = node.core.replicas.get(shard)
            # A stopped node has an outdated reading of its clock, and must read it again before it responds.
            if replica and replica.raft.term < term and node._stopped_ms is None and replica.raft.lease_holds(node.clock_ms):
                raise Violation(
                    "leases", f"{leader.name} leads shard {shard} in term {term}, but {node.name} still has a lease"
                )

    def _leads(self, node: SimulatedNode, shard: ShardId, replica: ShardReplica) -> None:
        raft = replica.raft
        first = self._leaders.setdefault((shard, raft.term), raft.replica)
        if first != raft.replica:
            raise Violation(
                "election safety",
                f"election safety: replicas {first} and {raft.replica} of shard {shard} both lead term {raft.term}",
            )
        self._no_earlier_lease(node, shard, raft.term)
        self.world.elected(node, shard, raft.term)
        start = raft.last_index
        while start > raft.snapshot.index and raft.term_of(start) == raft.term:
            start = LogIndex(start - 1)
        counted = self.configurations.of(shard, raft, start)
        given = [voter for voter in voters_of(counted) if self._votes.get((shard, voter, raft.term)) == raft.replica]
        if not is_quorum(given, counted):
            raise Violation(
                "election safety",
                f"{node.name} leads shard {shard} in term {raft.term} without a quorum: only {given} voted for it",
            )
        for index, (term, _) in self.committed.get(shard, {}).items():
            if index <= raft.snapshot.index or self._committed_in[(shard, index)] >= raft.term:
                continue  # a candidate may get its votes late, when a later leader has already committed entries
            if index > raft.last_index or raft.term_of(LogIndex(index)) != term:
                raise Violation(
                    "leader completeness",
                    f"leader completeness: {node.name} leads shard {shard} in term {raft.term} "
                    f"without the committed entry {index}",
                )


def _durable_hard_state(node: SimulatedNode, shard: ShardId) -> HardState | None:
    """The term and vote that would survive a power loss. None if they are corrupt."""
    key = keys.shard_meta(shard, keys.SHARD_HARD_STATE)
    if (Family.META, key) in node.disk.rotten:
        return None
    stored = node.disk.durable(Family.META, key)
    return HardState(Term(0), ReplicaId(0)) if stored is None else _decode_hard_state(keys.unseal(Family.META, key, stored))


def _holds(nodes: list[NodeId], counted: Configuration) -> bool:
    return is_quorum([replica for replica, node in counted.places if node in nodes], counted)


def _term_in(value: bytes) -> int:
    return int.from_bytes(value[keys.CHECKSUM_BYTES : _HEADER_BYTES], "big")
