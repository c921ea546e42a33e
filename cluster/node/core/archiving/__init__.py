"""Continuous backup: ships the shards that this node leads to the archive, and reads archived data back.

archiver.py       coordinates the other modules, holds back log truncation, and reports progress to followers
identity/         checks that the store contains this cluster's archive
audit.py          checks that acknowledged objects still exist
scrub.py          reads objects back to detect corruption
metadata.py       tracks whether the cluster metadata that a restore needs is archived
uploads.py        the upload queue, with retries
logs.py           ships committed log entries
erasures.py       creates the erasure markers for shipped entries
confirmations.py  remembers which erasures were confirmed to an operator
deletions.py      the results of the last probe and retention run
bases.py          writes base backups, one shard at a time
files.py          ships large files
history.py        archives old commands before they are deleted from disk
packing.py        offloads cold documents to the archive
pack_fetcher.py   loads cold documents again on demand
file_fetcher.py   fetches large files that no node has
pack_verifier.py  detects missing and corrupt packs
code_fetcher.py   fetches bundles that no node has
downloads.py      the download queue
base_queue.py     schedules the next base backup
code.py           ships bundles
config.py         intervals, rates and limits
"""
