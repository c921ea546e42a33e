"""Reads the archive: its bases, logs and timelines, and the objects on which a restore depends.

catalog.py             an index of each shard's archived bases and entries, and of the unreadable objects
source.py              finds the base and the entries from which one shard is restored
stranded_timelines.py  interprets a timeline whose archived log ends before its fork
overlaps.py            decides which shard owns the hashes that sources of different timelines share
forks.py               matches recorded recoveries with archived timelines
abandoned.py           finds the objects that an unsafe isolation has invalidated
dependencies.py        reads every object on which a plan depends: bases, logs, code, packs and large files
stubs.py               checks that packs contain the documents that stubs refer to
fallback.py            excludes unusable bases, so that a plan falls back to older ones
replayed.py            finds the heals, erasures and file uploads in archived entries
provenance.py          checks that an archive belongs to the same history as the survivors
log_dates.py           finds the nodes whose log objects may be newer than their dates
timeline_order.py      detects a timeline that is newer than one with a higher number
unreadable.py          finds the unreadable objects that may contain entries beyond a plan
history.py             reads a document's old commands after the nodes have deleted them
"""
