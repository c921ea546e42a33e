"""One replica of one shard: Raft and documents brought together. It has no clock, disk or socket: what it wants done goes into
a `ReadyBuilder`, which the pump carries out.

Read in this order:

    replica              the replica: step, apply, housekeeping
    applying             reads committed entries, has them applied, and stops at a fault
    health               what can be wrong with a replica, what it may still do, and what ends it
    halted               what a replica can tell about a command that has halted its shard
    isolations           the isolated commands in the log, and promises not to run a command
    amnesia              the entries that a replica may have applied before a power loss
    parking              a document whose command was interrupted lags behind, while the others go on
    request_tracker               operations of clients, from their arrival until they are answered
    refusals             answers to operations that do not run
    slewed_clock         the time of the shard: it never goes back and never stands still
    proposals/           commands on their way into the log
    apply/               committed entries become document states, answers and history
    reads/               reads, watches and what viewers are sent
    model/               documents, log entries, deployments: the data that the others work on
    persistence/         documents in memory and on disk, snapshots
    messages/            what nodes send each other, and the `ReadyBuilder`
    system/              shard 0, which decides for the whole cluster
    assembly             opens a replica from what is on disk
    members              where the replicas of the shard run
    removal              a replica learns that it was removed, or that its log is lost
    salvage              what is still usable of a replica whose log is damaged
    leader_transfer      a leader that may not serve transfers leadership
    compaction           how much of the log is kept
    archived             how much of it is kept until an archive has it
    split                the entry that splits a shard
    size_estimate        counts what a shard holds, and finds its middle
    divergence           finds and replaces documents that differ between replicas
    pending_handlers     which handlers new code may not drop
    held_values          which fields it may not drop unasked
"""
