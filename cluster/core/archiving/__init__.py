"""Continuous backup: ships the shards that this node leads to the archive, and reads archived data back.

archiver    coordinates the other modules, holds back log truncation, and reports progress to followers
identity    determines which archive the store contains
ownership   checks that the archive holds this cluster's history
survey      samples an archive's writers and their newest entries
known       the shards and timelines that this cluster's metadata accounts for
evidence    collects a survivor's evidence for the same check in a recovery
audit       checks that acknowledged objects still exist
scrub       reads objects back to detect corruption
metadata    tracks whether the cluster metadata that a restore needs is archived
uploads     the upload queue, with retries
logs        ships committed log entries
erasures    creates the erasure markers for shipped entries
bases       writes base backups, one shard at a time
files       ships large files
history     archives old commands before they are deleted from disk
packing     offloads cold documents to the archive
fetching    loads cold documents again on demand
lost_files  fetches large files that no node has
lost_packs  detects missing and corrupt packs
lost_code   fetches bundles that no node has
downloads   the download queue
base_queue  schedules the next base backup
code        ships bundles
config      intervals, rates and limits
"""
