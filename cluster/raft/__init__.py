"""Raft for one group, as a deterministic state machine: `core.Raft.step(event, now_ms) -> Effects`.

Each shard is one group, and this package orders and replicates its commands.

The package performs no I/O and reads no clock. The code that drives it, called the owner (`cluster/shard`), reports events and
carries out the effects by sending messages and writing to disk. The owner also handles heartbeats, transfers snapshots and
applies entries.

messages.py       the messages and durable values of the protocol
events.py         the input of a step, and the interfaces to node liveness and the stored log
effects.py        the output of a step
config.py         the settings
core.py           `Raft`: dispatch tables, write numbering, and the owner's API
state.py          the state of one replica, and the methods that change its durable part
roles.py          the transitions between follower, pre-candidate, candidate and leader
election.py       votes, pre-votes and fast failover
follower.py       the follower's handling of AppendEntries and snapshots
replication.py    the leader's log replication, commitment and CheckQuorum
pacing.py         when requests overlap, and when followers that a commit does not need receive entries
progress.py       the leader's view of one follower's log
configuration.py  the voters and learners of a group, and the rules for changing them
lineage.py        the points at which a log forked from earlier histories after a quorum loss
membership.py     the leader's side of a configuration change
transfer.py       leadership transfer
reads.py          ReadIndex: linearizable reads without a log entry
lease.py          leader leases: reads without a quorum round trip
quiescence.py     stopping the timers of idle replicas
quorum.py         quorum arithmetic
log.py            the log: an in-memory tail, backed by the stored log

docs/internals/raft.md explains the design and the differences from the paper, and core.py lists the owner's obligations.
"Paper" refers to Ongaro and Ousterhout (2014), "thesis" to Ongaro (2014), and "trap" to a bug in other implementations, as
numbered in docs/internals/raft-traps.md.

Invariants: election safety, log matching, leader completeness and state machine safety (paper, figure 3). They hold despite
crashes and lost, duplicated or reordered messages, provided that writes reported as durable are never lost.
"""
