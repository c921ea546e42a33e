"""One replica of one shard, which combines a Raft group with the documents that it replicates.

The package has no access to clocks, disks or sockets. It adds its writes and messages to a `ReadyBuilder`, and the node core
performs them.

Read in this order:

    replica              the replica: step, apply, housekeeping
    applying             the apply loop, which reads committed entries and stops at a fault
    read_ahead           the sizes of a time slice's reads from the log
    health               the fault conditions of a replica, and what each one forbids
    halted               inspects and isolates a command that has halted its shard
    isolations           the isolated commands in the log, and promises not to run a command
    amnesia              the entries that a replica may have applied before a power loss
    parking              parks a document whose command was interrupted, while the others continue
    request_tracker      tracks client operations from arrival to response
    refusals             error responses to operations that are not executed
    slewed_clock         the shard's time, which always advances
    proposals/           validates, batches and proposes commands
    apply/               turns committed entries into document states, responses and history
    reads/               reads, watches and fan-out to viewers
    scheduling/          decides when author code runs
    model/               the shared data types: documents, log entries, deployments
    persistence/         the document cache, checkpoints and snapshots
    messages/            messages between nodes, and the `ReadyBuilder`
    system/              shard 0, which stores the cluster metadata
    assembly             opens a replica from storage
    members              maps the shard's replicas to their nodes
    removal              detects that a replica was removed or has lost its log
    salvage              recovers the usable data of a replica whose log is corrupt
    leader_transfer      transfers leadership away from a leader that cannot serve
    compaction           log retention for lagging followers
    log_size             the size of the log in bytes
    archived             archiving progress, and log retention for the archive
    split                applies the entry that splits a shard
    purging              the jobs that purge documents and reclaim their disk space
    size_estimate        measures a shard and finds its split point
    divergence           finds and repairs documents that differ between replicas
    pending_handlers     finds the handlers that new code must keep
    held_values          finds the fields whose removal would lose data
"""
