"""One replica of one shard, which combines a Raft group with the documents that it replicates.

Shards are the unit of replication and placement. This package also defines how they are stored, archived, mapped to nodes and
recovered. A replica has no access to clocks, disks or sockets. It adds its writes and messages to a `ReadyBuilder`, and the
node core performs them.

Read in this order:

replica.py           the replica: step, apply, housekeeping
apply_loop.py        the apply loop, which reads committed entries and stops at a fault
preemption.py        finishes slow commands over several turns
health.py            the fault conditions of a replica, and what each one forbids
request_tracker.py   queues client operations, and passes them to the write path or the read path
read_server.py       decides when each read or watch runs
refusals.py          error responses to operations that are not executed
slewed_clock.py      the shard's time, which always advances
proposals/           validates, batches and proposes commands
apply/               turns committed entries into document states, responses and history
reads/               reads, watches and fan-out to viewers
waiting/             the operations that cannot be served yet
indexes/             the stored indexes behind aggregates, searches and feeds
scheduling/          decides when author code runs
model/               the shared data types: documents, log entries, deployments
persistence/         the document cache, checkpoints and snapshots
storage/             on-disk storage for the Raft log, document checkpoints and history
messages/            messages between nodes, and the `ReadyBuilder`
faults/              halting and interrupted commands, power loss and corrupt logs
files/               uploads of large files, and references to them
accounting/          attributes work to spaces, documents, clients and traces
system/              shard 0, which stores the cluster metadata
map/                 the mapping from key hashes to shards, and the node registry
placement/           replica placement: repair, draining, rebalancing and splitting
recovery/            plans a recovery from quorum loss
archive/             (optional) the format of backups in an object store
assembly.py          opens a replica from storage
members.py           maps the shard's replicas to their nodes
removal.py           detects that a replica was removed or has lost its log
leader_transfer.py   transfers leadership away from a leader that cannot serve
compaction.py        truncates the log, and retains it for lagging followers
log_size.py          the size of the log in bytes
archive_progress.py  archiving progress, and log retention for the archive
split.py             applies the entry that splits a shard
purging.py           the jobs that purge documents and reclaim their disk space
size_estimate.py     measures a shard and finds its split point
divergence.py        finds and repairs documents that differ between replicas
pending_handlers.py  finds the handlers that new code must keep
removed_fields.py    finds the fields whose removal would lose data
"""
