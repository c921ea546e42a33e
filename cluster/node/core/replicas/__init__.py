"""Manages the replicas of one node: creation, removal, splits, fault handling and quorum recovery.

lifecycle.py          creates a replica on invitation, and retires it after its removal
registry.py           the registry of this node's replicas and their durable records
splits.py             executes the planned splits of this node's shards
peer_failures.py      reacts to lost messages, ended processes and missed heartbeats of peers
lagging.py            detects followers that are behind and make no progress
halts.py              finds the remedy for a replica that halted at a command, and isolates the command
aborts.py             decides whether an interrupted command is aborted or retried
failures.py           stops a replica that raises an unexpected exception, and reports every halt
unquiesce.py          wakes quiescent Raft groups, a few at a time
lost_logs.py          takes down replicas that lost their logs, and gets them replaced
survivors.py          describes this node's replicas to a recovery, and rejects a plan that would give up undeclared data
quorum_recovery.py    makes a replica the only voter of a shard that has permanently lost its quorum
archived_replicas.py  loads archived data, or a range of a retired copy, into that replica beforehand
custody.py            retires the data that leaves service, and destroys it under one rule
labels.py             describes what a copy holds, and decides whether a replica covers that
witnesses.py          asks running replicas whether they cover a copy
split_cleanup.py      applies the rule of custody.py to a running replica that must drop a range
retired_store.py      stores retired copies, and moves them out of the way of new replicas and back
retired_replays.py    schedules the replay of entries that a retired copy has not applied
pending_splits.py     finds the splits that a replica has logged but not applied
missed_recovery.py    stops a node that a recovery did not know about, before its replicas are erased
"""
