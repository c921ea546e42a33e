"""Manages the replicas of one node: creation, removal, splits, fault handling and quorum recovery.

lifecycle          creates a replica on invitation, and retires it after its removal
held               the registry of this node's replicas and their durable records
splits             executes the planned splits of this node's shards
eviction           keeps the document caches within the node's memory budget
housekeeping       periodic maintenance: snapshot transfers, divergence checks and cleanup
peer_failures      reacts to lost messages, ended processes and missed heartbeats of peers
lagging            detects followers that are behind and make no progress
halts              finds the remedy for a replica that halted at a command, and isolates the command
aborts             decides whether an interrupted command is aborted or retried
failures           stops a replica that raises an unexpected exception, and reports every halt
log_budget         limits the total size of the logs, on disk and in memory
log_retention      truncates the logs of idle shards by age
purger             schedules the purges of deleted spaces and erased documents
unquiesce          wakes quiescent Raft groups, a few at a time
lost_logs          takes down replicas that lost their logs, and gets them replaced
survivors          describes this node's replicas to a recovery, and rejects a plan that would give up undeclared data
quorum_recovery    makes a replica the only voter of a shard that has permanently lost its quorum
archived_replicas  loads archived data, or a range of a retired copy, into that replica beforehand
custody            retires the data that leaves service, and destroys it under one rule
labels             describes what a copy holds, and decides whether a replica covers that
witnesses          asks running replicas whether they cover a copy
narrowing          applies the rule to a running replica that must drop a range
aside              stores retired copies, and moves them out of the way of new replicas and back
unapplied          finds the splits that a replica has logged but not applied
unsurveyed         stops a node that a recovery did not know about, before its replicas are erased
"""
