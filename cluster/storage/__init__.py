"""A node's persistent storage. Every value is verified when it is read.

    engine        the storage engine interface: column families, atomic batches and `sync`
    keys          the key layout and value checksums
    log           a shard's Raft log, hard state and snapshot position
    records       document checkpoints, in generations, and the index of documents with pending work
    history       the command history of each document
    shard_copy    copying all of a shard's data to another shard ID
    refused_heals markers for documents that diverged on this node and are not yet repaired
    bundles       deployed code, addressed by hash
    files         large files, stored in chunks
    format        the layout version and the identity of the data directory
    memory        an in-memory engine with crash and fault injection, for simulation and tests
    rocks         the durable engine, built on RocksDB
    live_copy     copying an open RocksDB directory without flushing it
    erased        the key ranges of deleted files that still await compaction
    reserve       the disk reserve: a ballast file for when the disk is full
    reserve_log   the write-ahead log that uses the disk reserve while the disk is full
    overlay       an in-memory copy of that log's changes, for reads
    wal_recovery  validation of RocksDB's write-ahead logs before they are opened

Invariant: a corrupt, misplaced or missing value raises StorageDamaged. It is never returned, skipped or mistaken for the end of
the data.

Only `rocks`, `live_copy`, `erased`, `reserve`, `reserve_log` and `wal_recovery` access files. Documents and commands are opaque
to this package.
"""
