"""Reduced budgets for one slice of work, so that a shard of a hundred documents needs many slices, like a large one."""

import sys
from contextlib import contextmanager
from importlib import import_module

ROWS = 8
BYTES = 2048
ROW_MS = 0.25
"""The simulated time that one row takes. It ends the slices that have a time budget."""

BUDGETS = {
    "node.admin.shards.splits": {"READ_BYTES": BYTES},
    "node.core.archiving.bases": {"READ_BYTES": BYTES, "NAMES_AT_ONCE": ROWS},
    "node.core.archiving.logs": {"READ_BYTES": BYTES},
    "node.core.archiving.packing": {"READ_BYTES": BYTES, "PACK_BYTES": BYTES},
    "node.core.placement.load": {"COUNT_BYTES": BYTES},
    "node.core.replicas.pending_splits": {"READ_BYTES": BYTES},
    "node.core.retention.history": {"FIRST_MS": 3_000},
    "shard.apply_loop": {"APPLY_READ_BYTES": BYTES},
    "shard.faults.salvage": {"SCAN_BYTES": BYTES},
    "shard.pending_handlers": {"INDEXED_MAX": ROWS},
    "shard.persistence.cache": {"SAVED_AT_ONCE": ROWS, "TRUNCATION_SAVES_MAX": ROWS // 4, "TOUCHED_AT_ONCE": ROWS},
    "shard.persistence.history_scan": {"PAGE_ROWS": ROWS},
    "shard.persistence.housekeeping": {"IDLE_MS": 1_000},
    "shard.proposals.pending_work": {"AT_ONCE": ROWS},
    "shard.persistence.slice_budget": {"ROWS_MAX": ROWS},
    "shard.persistence.split_data": {"SLICE_BYTES": BYTES, "SLICE_ROWS": 3 * ROWS},
    "shard.proposals.asks": {"READ_KEYS": ROWS, "RETRIED_AT_ONCE": ROWS},
    "shard.proposals.leader_task": {"PREPARED_AT_ONCE": ROWS},
    "shard.proposals.links": {"OPENED_AT_ONCE": ROWS},
    "shard.purging": {"AT_ONCE": ROWS, "BYTES_AT_ONCE": BYTES},
    "shard.reads.listings": {"LIST_BYTES_MAX": 6 * BYTES},
    "shard.reads.totals": {"CHANGED_AT_ONCE": ROWS},
    "shard.reads.counted_links": {"AT_ONCE": ROWS // 4},
    "shard.reads.changes": {"PAGE_BYTES": BYTES},
    "shard.reads.index_pages": {"ROWS_AT_ONCE": ROWS, "POSTINGS_AT_ONCE": ROWS},
    "shard.reads.live_queries": {"COMPARED_AT_ONCE": ROWS},
    "shard.indexes.groups": {"GROUPS_AT_ONCE": ROWS},
    "shard.reads.outdated": {"UPGRADED_AT_ONCE": 4 * ROWS},
    "shard.indexes.indexer": {"SLICE_ROWS": ROWS, "SLICE_BYTES": BYTES},
    "shard.storage.history": {"ONE_BY_ONE_BYTES": BYTES, "SHORT_ROWS": ROWS},
    "shard.storage.log": {"TAIL_VERIFIED_ENTRIES": ROWS},
}
"""The constants to replace, by module. The two delays are shorter only to save CPU time."""


@contextmanager
def reduced_budgets():
    """Use the reduced budgets within a block."""
    changes = [
        (name, getattr(import_module(f"cluster.{path}"), name), _Reduced(value))
        for path, budgets in BUDGETS.items()
        for name, value in budgets.items()
    ]
    _replace(changes)
    try:
        yield
    finally:
        _replace([(name, reduced, original) for name, original, reduced in changes])


class _Reduced(int):
    """A number with an identity, by which it is found even in a module that was first imported during the block."""


def _replace(changes):
    """Replace constants in the modules that define or import them."""
    modules = [vars(sys.modules[name]) for name in list(sys.modules) if name.startswith("cluster.")]
    for name, old, new in changes:
        for module in modules:
            if module.get(name) is old:
                module[name] = new
