"""Point-in-time recovery: rebuilds a lost cluster from its archive, as the data of a single node.

A quorum recovery reads the archive through this package too. The caller supplies the object store and the storage engine.

A *timeline* is a numbered branch of a shard's log that a recovery or restore begins (`cluster.raft.lineage`).
A *restore source* is a base plus the log entries after it.

catalog/            reads the archive: its bases, logs and timelines
planning/           chooses the sources and the consistent cut, and audits the plan
restore.py          plans a restore, and writes checkpoints, logs, code and cluster metadata
successors.py       applies the removals and erasures of the clusters that were restored from the same one
survivors.py        the archive as a source for a quorum recovery
recovery_checks.py  rejects a recovery that would lose data because of an unreadable object
verify.py           reads the whole archive and reports its problems
"""
