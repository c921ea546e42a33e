"""Restores a lost cluster from its archive, as the data of one node. The command line gives it an object store and an engine.

catalog          what an archive has of each shard, and which objects are wrong
restore_source             what one shard is restored from: a base, and the entries behind it
reshipped        what the entries of a line mean while its archived log ends before its fork
sources          which hashes each past has documents for
layout           the shards of a restored cluster, by the planner of a recovery
gaps             ends shards before their gaps
cut              the newest consistent cut through the logs of all shards
orphans          shards whose split the archive lacks
consistency      ends a restore at that cut, and reports what it omits
metadata        the system document: replayed, and changed for a cluster of one node
abandoned        which objects an unsafe isolation has outdated
erased           what no restore may bring back
dependencies     reads every object on which a plan depends: bases, logs, code, packs and large files
stubs            checks that packs have the documents that are left to them
fallback         excludes the bases that a plan cannot use, so that older ones take their place
replayed         the heals, erasures and uploaded files in archived entries
restore          writes records, logs, code and decisions
survivors        what an archive has, and the survivors of a shard lack
provenance       whether an archive holds the history of the survivors
unreadable       which unreadable objects may have entries that a plan lacks
recovery_checks  refuses a recovery that an unreadable object would make worse, and reports the rest
history          old commands of a document, for nodes that have deleted them
verify           reads everything, and says what is wrong
"""
