"""Moves documents between memory and disk.

cache.py               the documents in memory, and when their checkpoints are written
budget.py              the memory limit that all caches of a node share
housekeeping.py        the periodic pass that writes due checkpoints and measures documents
eviction.py            evicts the least recently used documents
damage.py              reports unreadable state and unrunnable code to the replica
unready.py             the busy, loading, parked and held documents, and their transitions
doubts.py              the undecided comparisons between replicas
loads.py               loads large documents in time slices
slicing.py             spreads the encoding of a large checkpoint over many turns
slice_budget.py        the rows and bytes that one slice of a task may read
read_ahead.py          the sizes of a time slice's reads from the log
failing_documents.py   finds the documents that have failed commands
space_scan.py          scans the documents of a space in slices
snapshot.py            a replica's stored state as a whole: sending, receiving and installing snapshots
changed_documents.py   the documents whose history a replica is missing after a snapshot
history_scan.py        finds the history rows since a log entry, for a peer that is missing them
history_truncation.py  truncates histories so that the remainder can still be replayed
last_rows.py           offloads the last history row of a cold document to the archive
erased_history.py      keeps erased and truncated history from returning through peers
purged_history.py      deletes the history of documents whose purge a replica skipped
split_data.py          moves the documents of a split to the child shard
"""
