"""What a node stores on disk. Every value is checked when it is read.

    engine        the interface of an engine: families of keys, atomic batches, and `sync`
    keys          the layout: the key of every stored value, and its checksum
    log           a shard's Raft log, with the hard state and the snapshot position
    records       the documents' records, in generations, and the index of those that wait for something
    history       the commands of each document
    shard_copy    copies all of these to another shard id
    refused_heals the documents in which this node was outvoted, until they are repaired
    bundles       deployed code, by its hash
    files         large files, in parts
    format        the version of the layout, and the identity of the data directory
    memory        an engine in memory, with crashes and faults, for simulation and tests
    rocks         the durable engine, on RocksDB
    erased        erased files whose bytes that engine has yet to take off the disk
    reserve       room on the disk that the durable engine keeps for itself
    reserve_log   what the engine writes there while the disk is full
    overlay       the same in memory, for reads
    wal_recovery  checks RocksDB's write-ahead logs before they are opened

Invariant: a value that is damaged, misplaced or missing raises StorageDamaged. It is never returned, skipped, or taken for the
end of the data.

Only `rocks`, `erased`, `reserve`, `reserve_log` and `wal_recovery` use files. Nothing here knows the contents of documents or
commands.
"""
