"""All fields of one replica, and the methods that change what must be durable.

The handlers (`election`, `follower`, `replication`, `membership`, `transfer`, `reads`) are functions that take a `State`. They
change durable fields only through `save_vote`, `append`, `adopt`, `truncate_from` and `compact_to`. So one Persist at the end
of the step has all changes, and no message can leave before it.

A node has thousands of idle groups, so empty fields are small: queues are lists, because an empty deque takes 600 bytes and an
empty list 60, and empty lists and dictionaries are shared (`cluster.empty`).

Invariants: snapshot <= last_applied <= commit_index <= last index. The vote belongs to the term. Fields of leaders are empty in
other roles.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from cluster.empty import NO_ENTRIES, NO_ITEMS
from cluster.errors import InvalidRequest, LogLost, StorageDamaged
from cluster.ids import LogIndex, ReplicaId, Term
from cluster.raft.config import RaftConfig
from cluster.raft.configuration import decode, others_of, voters_of
from cluster.raft.effects import Effects, Loss, Role
from cluster.raft.events import NEVER, Liveness, LogStorage
from cluster.raft.log import Log
from cluster.raft.messages import Configuration, HardState, Message, Run, SnapshotMeta
from cluster.raft.progress import Progress

if TYPE_CHECKING:
    from random import Random

NOTHING_ASKED = Effects()
"""The effects between two steps, so that those of the last step are freed."""

NO_TERM = Term(0)
NOBODY = ReplicaId(0)
"""The vote of a replica that has not voted in its term."""


class State:
    """One replica of one group. Term, vote and log are durable, everything else is volatile.

    All roles:
    configurations: (index, configuration) pairs, oldest first: the one at the start of the log, then each one in the log.
        first_configured: the index of the entry that made the first of them.
    configuration: the newest of them, committed or not. voters: its voters, the outgoing ones included. peers: all other
        members.
    writes: (sequence, term, last index, begin) of the writes that are not durable yet, oldest first. Truncation lowers the last
        index of those in flight.
    deadline_ms: the next deadline, unless the replica sleeps.

    Followers and candidates:
    leader_listed: whether `leader` is only known from what its node lists. That may have another replica by now, which leads.
    loss: why the last leader that was known is not followed any more.
    heard_ms: when the newest message of `leader` came; without leases, sleep forgets it. promised_until_ms: with leases on, no
        vote for another leader before this time, whatever is known of the leader since.
    stalled: the owner cannot apply the next committed entry yet.
    lost_leader, lost_ms, lost_retries: the leader that LeaderLost has ended, when, and how many quick campaigns followed.
    votes: the votes in the present campaign or pre-vote. Its own vote is in it once the write `self_vote_sequence` is durable.

    Leaders:
    term_start: the index of the no-op. proposals: (last index, bytes) of uncommitted proposals, oldest first.
    check_quorum_ms: when to check the quorum next. retry_ms: when the first reply is overdue. notice_ms: when the commit index
        is sent alone, if no entries take it along before.
    transfer_to, transfer_until_ms, timeout_now_sent: the successor in a leadership transfer, when it is aborted, and whether
        the successor was told to campaign. timeouts_sent: each replica that was told so in this term, with the last index then.
    retiring: the leader has no vote any more, and steps down after the transfer.
    reads_waiting: (context, index, time) of unconfirmed reads, in order. reads_acked: for each voter, when the newest round was
        sent that it has acknowledged.
    """

    __slots__ = (
        "asleep",
        "check_quorum_ms",
        "commit_index",
        "config",
        "configuration",
        "configurations",
        "deadline_ms",
        "effects",
        "first_configured",
        "heard_ms",
        "last_applied",
        "leader",
        "leader_listed",
        "liveness",
        "log",
        "loss",
        "lost_leader",
        "lost_ms",
        "lost_retries",
        "notice_ms",
        "peers",
        "progress",
        "promised_until_ms",
        "proposals",
        "random",
        "reads_acked",
        "reads_waiting",
        "replica",
        "retiring",
        "retry_ms",
        "role",
        "self_vote_sequence",
        "sequence",
        "shard",
        "stalled",
        "term",
        "term_start",
        "timeout_now_sent",
        "timeouts_sent",
        "transfer_to",
        "transfer_until_ms",
        "uncommitted_bytes",
        "unsaved_hard_state",
        "unsaved_runs",
        "unsaved_snapshot",
        "unsaved_truncate",
        "voted_for",
        "voters",
        "votes",
        "writes",
    )

    def __init__(
        self,
        *,
        replica: ReplicaId,
        configuration: Configuration,
        hard_state: HardState,
        log: LogStorage,
        liveness: Liveness,
        random: Random,
        config: RaftConfig,
        applied: LogIndex,
        shard: int,
        entered: Term,
    ) -> None:
        self.replica = replica
        self.liveness = liveness
        self.random = random
        self.config = config
        self.shard = shard
        self.term: Term = hard_state.term
        self.voted_for: ReplicaId = hard_state.vote
        self.log = Log(log)
        if applied > self.log.last_index:
            raise LogLost(f"the log ends at {self.log.last_index} but {applied} was applied here: entries were lost")
        if self.log.last_term > self.term:
            raise StorageDamaged(f"the log has entries of term {self.log.last_term} but the durable term is {self.term}")
        self.last_applied: LogIndex = max(applied, self.log.snapshot.index)
        self.commit_index: LogIndex = self.last_applied
        self.stalled = False
        self.first_configured: LogIndex = self.log.snapshot.configured
        self.configurations: list[tuple[LogIndex, Configuration]] = [(self.log.snapshot.index, configuration)]
        self.configurations += self._configurations_in_log(hard_state.configured)
        self._configure()

        self.role = Role.FOLLOWER
        self.asleep = False
        self.leader: ReplicaId | None = None
        self.loss = Loss.NONE
        self.leader_listed = False
        self.heard_ms = NEVER
        self.deadline_ms = math.inf
        self.lost_leader: ReplicaId | None = None
        self.lost_ms = NEVER
        self.promised_until_ms = NEVER
        self.lost_retries = 0

        self.votes: dict[ReplicaId, bool] = NO_ENTRIES
        self.self_vote_sequence = 0

        self.sequence = 0
        self.writes: list[tuple[int, Term, LogIndex, float]] = NO_ITEMS
        # The stored indexes may go beyond a log that a snapshot replaced. Store them again before new entries get these
        # indexes.
        self.unsaved_hard_state = any(index > self.log.last_index for index in hard_state.configured)
        if entered > self.term:
            self.save_vote(entered, NOBODY)
        self.unsaved_truncate: LogIndex | None = None
        self.unsaved_runs: list[Run] = NO_ITEMS
        self.unsaved_snapshot: SnapshotMeta | None = None

        self.progress: dict[ReplicaId, Progress] = NO_ENTRIES
        self.term_start: LogIndex = LogIndex(0)
        self.proposals: list[tuple[LogIndex, int]] = NO_ITEMS
        self.uncommitted_bytes = 0
        self.check_quorum_ms = math.inf
        self.retry_ms = math.inf
        self.notice_ms = math.inf
        self.reads_waiting: list[tuple[int, LogIndex, float]] = NO_ITEMS
        self.reads_acked: dict[ReplicaId, float] = NO_ENTRIES
        self.transfer_to: ReplicaId | None = None
        self.timeout_now_sent = False
        self.retiring = False
        self.transfer_until_ms = math.inf
        self.timeouts_sent: dict[ReplicaId, LogIndex] = NO_ENTRIES

        self.effects = NOTHING_ASKED

    @property
    def may_campaign(self) -> bool:
        """Whether this replica may start an election: it is a voter, perhaps an outgoing one (trap 23), or the entry that took
        its vote is not known to be committed. In the latter case it does not count its own vote, but it may be the only replica
        with a log that the others vote for (thesis 4.2.2)."""
        if self.replica in self.voters:
            return True
        for index, configuration in reversed(self.configurations):
            if self.replica in voters_of(configuration):
                return True
            if index <= self.commit_index:
                break
        return False

    @property
    def configured(self) -> LogIndex:
        """The index of the newest configuration entry in the log; 0 if there is none."""
        return self.configurations[-1][0] if len(self.configurations) > 1 else LogIndex(0)

    def configured_at(self, index: LogIndex) -> LogIndex:
        """The index of the entry that made the configuration at `index`, even if it was compacted; 0 for the group's first
        one."""
        for place in range(len(self.configurations) - 1, 0, -1):
            at = self.configurations[place][0]
            if at <= index:
                return at
        return self.first_configured

    @property
    def hard_state(self) -> HardState:
        """The term and the vote, with the indexes of configurations, as they are stored."""
        return HardState(self.term, self.voted_for, tuple([index for index, _ in self.configurations[1:]]))

    def oldest_write_ms(self, now_ms: float) -> float:
        """When the oldest unfinished write began; now if there is none."""
        return self.writes[0][3] if self.writes else now_ms

    def disk_hangs(self, now_ms: float) -> bool:
        """Whether a write has taken a minimum election timeout already (trap 21)."""
        return now_ms - self.oldest_write_ms(now_ms) >= self.config.election_timeout_ms_min

    def configuration_at(self, index: LogIndex) -> Configuration:
        """The configuration at entry `index`. Snapshots need it (trap 47)."""
        assert self.log.snapshot.index <= index <= self.log.last_index, "only what the log holds is known"
        return next(configuration for at, configuration in reversed(self.configurations) if at <= index)

    def adopt(self, index: LogIndex, configuration: Configuration) -> None:
        """Use the configuration in entry `index` from now on, committed or not (thesis 4.1)."""
        self.configurations.append((index, configuration))
        self.unsaved_hard_state = True
        self._configure()

    def _configure(self) -> None:
        self.configuration = self.configurations[-1][1]
        assert not set(self.configuration.voters) & set(self.configuration.learners), "a replica is either voter or learner"
        self.voters = voters_of(self.configuration)
        self.peers = others_of(self.configuration, self.replica)

    def _configurations_in_log(self, configured: tuple[LogIndex, ...]) -> list[tuple[LogIndex, Configuration]]:
        """The configurations in the stored log (trap 42). Raises StorageDamaged when one of these entries is none."""
        found: list[tuple[LogIndex, Configuration]] = []
        for index in configured:
            if self.log.snapshot.index < index <= self.log.last_index:
                try:
                    found.append((index, decode(self.log.slice(index, index, 0)[0][0].payloads[0])))
                except InvalidRequest as error:
                    raise StorageDamaged(f"entry {index} should be a configuration: {error.message}") from error
        return found

    def send_now(self, peer: ReplicaId, message: Message) -> None:
        self.effects.send_now.append((peer, message))

    def send_after_persist(self, peer: ReplicaId, message: Message) -> None:
        self.effects.send_after_persist.append((peer, message))

    def save_vote(self, term: Term, vote: ReplicaId) -> None:
        """Change the term and the vote, durably. Only a higher term clears a vote (trap 3)."""
        assert term > self.term or (term == self.term and self.voted_for in (NOBODY, vote)), "a vote is given once in a term"
        self.term = term
        self.voted_for = vote
        self.unsaved_hard_state = True

    def append(self, run: Run, size: int) -> None:
        """Append a run of `size` bytes, durably."""
        assert run.term <= self.term, "the term is durable no later than its entries (trap 4)"
        self.log.append(run, size)
        if not self.unsaved_runs:
            self.unsaved_runs = []
        self.unsaved_runs.append(run)

    def truncate_from(self, index: LogIndex) -> None:
        """Delete all entries from `index` on, because the leader has others. Raises StorageDamaged if one is committed."""
        if index <= self.commit_index:
            raise StorageDamaged(
                f"the leader of term {self.term} contradicts entry {index}, committed up to {self.commit_index}"
            )
        assert not self.unsaved_runs, "a step truncates before it appends"
        assert self.unsaved_truncate is None, "a step truncates once"
        self.log.truncate_from(index)
        self.unsaved_truncate = index
        if self.configured >= index:
            # A configuration counts only as long as its entry is in the log (thesis 4.1, trap 42).
            while self.configured >= index:
                self.configurations.pop()
            self.unsaved_hard_state = True
            self._configure()
        # When a write in flight completes, it says nothing about the entries that replace the deleted ones (trap 6).
        below = LogIndex(index - 1)
        self.writes = [(sequence, term, min(last, below), at) for sequence, term, last, at in self.writes]

    def snapshot_at(self, index: LogIndex) -> SnapshotMeta:
        """The description of a snapshot up to this entry of the log (trap 47)."""
        return SnapshotMeta(index, self.log.term_of(index), self.configuration_at(index), self.configured_at(index))

    def compact_to(self, index: LogIndex) -> None:
        """Start the log after `index`."""
        meta = self.snapshot_at(index)
        self.first_configured = meta.configured
        self.configurations = [(index, meta.configuration), *[pair for pair in self.configurations[1:] if pair[0] > index]]
        self.log.compact_to(meta)
        self.unsaved_snapshot = meta

    def reset_to(self, meta: SnapshotMeta) -> None:
        """Replace the log, the configuration and the applied index by those of a snapshot."""
        self.log.reset_to(meta)
        self.unsaved_hard_state |= self.configured > 0
        self.configurations = [(meta.index, meta.configuration)]
        self.first_configured = meta.configured
        self._configure()
        self.last_applied = meta.index
        self.stalled = False
        self.commit_to(meta.index)
        self.writes = [(sequence, term, LogIndex(0), at) for sequence, term, _, at in self.writes]

    def commit_to(self, index: LogIndex) -> None:
        """Raise the commit index; it never falls."""
        if index > self.commit_index:
            assert index <= self.log.last_index, "only entries that are here can be committed"
            self.commit_index = index
            self.effects.committed = index

    def invariants(self) -> None:
        """Assert the invariants that are cheap to check. `Raft.step` does so after each step."""
        assert self.log.snapshot.index <= self.last_applied <= self.commit_index <= self.log.last_index, "snapshot to last rise"
        assert self.log.last_term <= self.term, "no entry is of a later term than the replica's"
        assert (self.role is Role.LEADER) == (self.leader == self.replica), "a leader knows itself as leader"
        if self.asleep:
            assert self.role in (Role.FOLLOWER, Role.LEADER), "candidates wait for votes"
            assert not self.writes, "a sleeper waits for no disk"
            assert not self.proposals, "a sleeper waits for no acknowledgement"
            assert not self.reads_waiting, "a sleeper owes no answer"
            assert self.leader is None or self.last_applied == self.log.last_index, "a sleeper has nothing to do"
        if self.role is Role.LEADER:
            assert self.term_start <= self.log.last_index, "a leader has its no-op"
            assert self.voted_for == self.replica, "a leader voted for itself"
        else:
            assert not self.progress, "only leaders have followers"
            assert not self.reads_waiting, "only leaders owe reads"
            assert not self.proposals, "only leaders propose"
            assert self.transfer_to is None, "only leaders hand over"
            assert not self.timeouts_sent, "only leaders tell others to campaign"

    def invariants_all(self) -> None:
        """Assert all invariants, also the expensive ones."""
        self.invariants()
        self.log.invariants()
        indexes = [index for index, _ in self.configurations]
        assert indexes == sorted(set(indexes)), "configurations rise"
        assert self.log.snapshot.index <= indexes[-1] <= self.log.last_index, "the newest configuration is in the log"
        assert self.role is not Role.LEADER or set(self.progress) == set(self.peers), "a leader follows all other members"
        assert self.uncommitted_bytes == sum(size for _, size in self.proposals), "uncommitted bytes are those of proposals"
        for progress in self.progress.values():
            progress.invariants()
            assert progress.match_index <= self.log.last_index, "nobody matches more than there is"
            assert progress.next_index <= self.log.last_index + 1, "nothing beyond the log was sent"
