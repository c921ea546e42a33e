"""Point-in-time recovery: rebuilds a lost cluster from its archive, as the data of a single node.

A quorum recovery reads the archive through this package too. The caller supplies the object store and the storage engine.

A *timeline* is a numbered branch of a shard's log that a recovery or restore begins (`cluster.raft.lineage`). Identifiers call
it `line`. A *restore source* is a base plus the log entries after it. Identifiers call it `past`.

catalog          an index of each shard's archived bases and entries, and of the unreadable objects
restore_source   finds the base and the entries from which one shard is restored
reshipped        interprets a timeline whose archived log ends before its fork
sources          computes the hash range that each restore source covers
overlaps         decides which shard owns the hashes that sources of different timelines share
layout           chooses the shards of a restored cluster, using the recovery planner
gaps             ends shards before the gaps in their archived logs
newest           gives shards their newest sources back after such a fallback, for `--latest`
stale            finds a newer source for a recovered shard's stale copy of a range, for `--latest`
salvage          the last resort if the planner leaves a range without a source
cut              computes the newest consistent cut through the logs of all shards
orphans          handles shards whose split is missing from the archive
consistency      ends a restore at the consistent cut, and reports the omitted entries
omissions        audits a finished plan for archived commands that it omits without saying so
coverage         audits a finished plan for ranges whose copy ends at a recovery
ownership        proves which hashes a timeline owned, for those audits
recorded         finds sources that end before what a recorded recovery or restore kept
forks            matches recorded recoveries with archived timelines
metadata         replays the system shard, and adapts the cluster metadata to a single node
abandoned        finds the objects that an unsafe isolation has invalidated
erased           keeps erased documents out of a restore
dependencies     reads every object on which a plan depends: bases, logs, code, packs and large files
stubs            checks that packs contain the documents that stubs refer to
fallback         excludes unusable bases, so that a plan falls back to older ones
replayed         finds the heals, erasures and file uploads in archived entries
restore          plans a restore, and writes checkpoints, logs, code and cluster metadata
survivors        the archive as a source for a quorum recovery
provenance       checks that an archive belongs to the same history as the survivors
log_dates        finds the nodes whose log objects may be newer than their dates
line_order       detects a timeline that is newer than one with a higher number
unreadable       finds the unreadable objects that may contain entries beyond a plan
recovery_checks  rejects a recovery that would lose data because of an unreadable object
history          reads a document's old commands after the nodes have deleted them
verify           reads the whole archive and reports its problems
"""
