"""A node's persistent storage. Every value is verified when it is read.

engine.py         the storage engine interface: column families, atomic batches and `sync`
keys.py           the key layout and value checksums
log.py            a shard's Raft log, hard state and snapshot position
checkpoints.py    document checkpoints, in generations, and the index of documents with pending work
history.py        the command history of each document
history_cursor.py a cursor over the history rows of a whole shard
scan_budget.py    the rows and bytes that one slice of a scan may use
shard_copy.py     copying all of a shard's data to another shard ID
refused_heals.py  markers for documents that diverged on this node and are not yet repaired
bundles.py        deployed code, addressed by hash
files.py          large files, stored in chunks
format.py         the layout version and the identity of the data directory
memory.py         an in-memory engine with crash and fault injection, for simulation and tests
rocks.py          the durable engine, built on RocksDB
info_log.py       keeping keys out of RocksDB's text log, with the options in base_options/
live_copy.py      copying an open RocksDB directory without flushing it
erased_ranges.py  the key ranges of deleted files that still await compaction
reserve.py        the disk reserve: a ballast file for when the disk is full
reserve_log.py    the write-ahead log that uses the disk reserve while the disk is full
overlay.py        an in-memory copy of that log's changes, for reads
wal/              the protection of RocksDB's write-ahead logs

Invariant: a corrupt, misplaced or missing value raises StorageDamaged. It is never returned, skipped or mistaken for the end of
the data.

Only `rocks`, `info_log`, `live_copy`, `erased_ranges`, `reserve`, `reserve_log` and `wal` access files. Documents and commands
are opaque to this package.
"""
