"""The formulas of docs/sizes.md, which bound the resources that a node uses."""

from __future__ import annotations

from typing import Final

MEMORY_BASE_BYTES: Final = 512 << 20
"""The memory that does not depend on the cache: the interpreter, the storage engine, logs, queues and work in progress."""

DISK_BASE_BYTES: Final = 1024 * 1024 * 1024
"""The disk reserve, RocksDB's write-ahead log, the Raft logs, and the table files that await compaction."""
STATE_COPIES: Final = 3
"""A snapshot arrives next to the state that it replaces, and replaced checkpoints remain until a compaction."""
DATA_COPIES: Final = 2
"""A compaction writes its output before it deletes its input."""


def memory_bytes_max(cache_bytes_max: int) -> int:
    """Return the most resident memory of a node whose setting `cache_bytes_max` has this value."""
    return MEMORY_BASE_BYTES + 2 * cache_bytes_max


def disk_bytes_max(*, state_bytes: int, history_bytes: int, file_bytes: int) -> int:
    """Return the peak size of a node's data directory with default settings. docs/sizes.md lists what needs more.

    Each argument is an uncompressed total over the shards of which the node has a replica. If the cluster has no more nodes
    than `replication_factor`, that is all shards.

    state_bytes: the documents' states as JSON, including private fields and inline files, plus 100 bytes for each document
    and for each of its sessions. Count a document at the largest size that it has had.
    history_bytes: the messages, creation requests, imports and repairs that the histories retain, as JSON with their results,
    plus 100 bytes for each. Without `history_days`, that is all that were ever sent, including those that a handler rejected.
    With it, add twice the state of each document whose history was truncated.
    file_bytes: the uploaded files and deployed code. Count each distinct content that was ever uploaded once.
    """
    return DISK_BASE_BYTES + STATE_COPIES * state_bytes + DATA_COPIES * (history_bytes + file_bytes)
