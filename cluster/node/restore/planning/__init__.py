"""Plans a restore: chooses a source for each hash range and a consistent cut, and audits the result.

sources.py         computes the hash range that each restore source covers
layout.py          chooses the shards of a restored cluster, using the recovery planner
gaps.py            ends shards before the gaps in their archived logs
latest_sources.py  gives shards their newest sources back after such a fallback, for `--latest`
stale.py           finds a newer source for a recovered shard's stale copy of a range, for `--latest`
salvage.py         the last resort if the planner leaves a range without a source
cut.py             computes the newest consistent cut through the logs of all shards
orphans.py         handles shards whose split is missing from the archive
consistency.py     ends a restore at the consistent cut, and reports the omitted entries
omissions.py       audits a finished plan for archived commands that it omits without saying so
coverage.py        audits a finished plan for ranges whose copy ends at a recovery
ownership.py       proves which hashes a timeline owned, for those audits
recorded.py        finds sources that end before what a recorded recovery or restore kept
metadata.py        replays the system shard, and adapts the cluster metadata to a single node
later_metadata.py  replays the versions of that metadata that follow the restored one
erased.py          keeps erased documents out of a restore
"""
