"""Raft for one group, as a deterministic state machine: `core.Raft.step(event, now_ms) -> Effects`.

It has no clock, socket or disk. Its owner (`cluster/shard`) reports events, and carries out the effects: it sends messages and
writes to disk. Heartbeats, snapshot transfers and the applying of entries are the owner's work too.

    messages       what replicas send each other and store
    events         the input of a step, and the interfaces to liveness and to the stored log
    effects        the output of a step
    config         the settings
    core           `Raft`: the tables of handlers, the numbering of writes, and the properties for the owner
    state          all fields of one replica, and the methods that change what must be durable
    roles          the transitions between follower, pre-candidate, candidate and leader
    election       votes, pre-votes, and the fast replacement of a lost leader
    follower       how a follower's log follows the leader's, by entries and by snapshots
    replication    how a leader sends entries, commits them, and checks its quorum
    progress       what a leader knows of one follower
    configuration  the voters and learners of a group, and the allowed changes
    lineage        where a log forked from earlier histories, after it lost its majority
    membership     how a leader carries out a configuration change
    transfer       leadership transfer
    reads, lease   linearizable reads without a log entry: by ReadIndex, and by a lease
    quiescence     replicas without work sleep: they have no timer
    quorum, log    majorities; the log in memory

docs/internals/raft.md gives the reasons and the differences from the paper, core.py the duties of the owner. "Paper" is Ongaro
and Ousterhout (2014), "thesis" is Ongaro (2014). "Trap" is a mistake of other implementations, numbered in
docs/internals/raft-traps.md.

Invariants: election safety, log matching, leader completeness and state machine safety (paper, figure 3). They hold when
replicas crash and when messages are lost, repeated or reordered, as long as everything reported durable stays durable.
"""
