"""Moves documents between memory and disk.

cache           the documents in memory, and when their checkpoints are written
budget          the memory limit that all caches of a node share
pending_work    scans incrementally for documents with pending work
snapshot        a replica's stored state as a whole: sending, receiving and installing snapshots
old_history     truncates histories so that the remainder can still be replayed
last_rows       offloads the last history row of a cold document to the archive
erased_history  keeps erased and truncated history from returning through peers
purged_history  deletes the history of documents whose purge a replica skipped
split_data      moves the documents of a split to the child shard
"""
