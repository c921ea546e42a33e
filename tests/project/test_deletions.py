"""Tests that only `Custody._collect` destroys replica data, apart from the exceptions that are listed here.

A log entry is replica data until its history row exists.
If a new function fails this test, retire the data instead (`cluster.node.core.replicas.custody`).
"""

import ast
import re
from pathlib import Path

import pytest

CLUSTER = Path(__file__).parents[2] / "cluster"
ERASING = re.compile(
    r"""(.*\.)?(
        batch\.delete\w* | cursor\.take
        | \w*(history|records|target)\.(delete\w*|cut\w*|remove|drop_generation)
        | \w*(log\.(reset|persist)|salvage\.write|stored\.switch|replica\.install)
        | _?erase(_\w+)? | destroy | forget_staged | remove_empty | narrow | clear_away | _cut_histories
    )""",
    re.VERBOSE,
)
"""The calls that delete entries, checkpoints or history, directly or through one of the `HELPERS`."""

NO_REPLICAS = ("shard/storage", "node/restore")
"""The stores, which implement those calls, and restores, which write to an empty data directory."""

THE_RULE = {"Custody._collect"}
HELPERS = {
    *(
        "CopyRelocator.destroy",
        "CopyRelocator._erase",
        "CopyRelocator._erase_original",
        "ReplicaRegistry.erase",
        "erase_stored",
    ),
    *("ReplicaRegistry.erase_staged", "ReplicaRegistry.remove_empty", "forget_staged"),
    *("ShardReplica.narrow", "StoredShard.narrow"),
    *("StoredShard.erase_own_history", "StoredShard.erase_stale_history", "StoredShard._erase_slice"),
    *("StoredShard._erase_all_history", "StoredShard.switch", "SplitExecutor._erase", "erase_ahead"),
    *("Salvage.write", "Salvage._cut_histories", "ShardReplica.install"),
}
"""The functions that delete at the word of their callers."""
EXCEPTIONS = {
    "an empty replica": {
        *("ReplicaLifecycle._remove", "ReplicaLifecycle.create"),
        *("QuorumRecovery._remove_abandoned", "SplitExecutor._yield_to_loaded"),
    },
    "the replicas of an initial node that has met no peer and has no cluster metadata": {"forget_first_replicas"},
    "an unfinished copy": {
        *("CopyRelocator.cancel", "SplitExecutor._forget_copies", "SplitStaging._copy", "SplitStaging.step"),
        *("CopyRelocator.put_back", "StoredShard.begin", "StoredShard.give_up"),
    },
    "the original of a copy that has moved": {"CopyRelocator._rest", "CopyRelocator._step"},
    "a range that the local child has, or that `SplitCleanupGuard.may_drop` has released": {
        *("apply_split", "SnapshotReceiver._install", "SplitExecutor.tick", "SplitCleanup.step"),
        *("SplitCleanup._give", "SplitCleanup._take", "SplitCleanup._drop"),
    },
    "a recovery's source, of which a duplicate is retired first": {"ArchivedReplicas.install", "QuorumRecovery.revive"},
    "nothing, because the call only appends entries or narrows a cache": {
        *("QuorumRecovery._write", "RetiredReplay.apply_next", "DocumentCache.narrow", "Indexer.__init__"),
    },
    "indexes, which are derived from checkpoints": {
        *("IndexStore._change_keys", "IndexStore.clear", "IndexStore.put", "drop_indexes"),
    },
    "log entries that are applied and checkpointed, or were never committed": {"LostLogs.mend", "ShardReplica.handle"},
    "checkpoints under a complete snapshot, and a log that is applied as far as it can be": {"SnapshotReceiver._install"},
    "history that an isolation or a heal replaces": {"StoredShard.replace_history", "take_over"},
    "history older than `history_days`": {"HistoryRetention._cut_next", "HistoryTruncator._begin"},
    "erased and purged documents": {
        *("store_rows", "StoredShard.write_history", "put"),
        *("DocumentCache.purge", "Sweeper._free", "drop_purged"),
    },
    "cold documents": {"drop_packed", "put_back"},
    "unreferenced or corrupt large files": {
        *("FileReconciler.tick", "FileReconciler._look_at", "FileReconciler._erase_orphans", "Files.found_damaged"),
    },
    "the node's own metadata": {"forget_aside"},
}
"""What else is deleted, and by which functions."""


def callers(source, pattern=ERASING):
    """Return the functions and methods that make an erasing call."""
    found = set()
    for outer in ast.parse(source).body:
        for function in outer.body if isinstance(outer, ast.ClassDef) else [outer]:
            calls = [ast.unparse(each.func) for each in ast.walk(function) if isinstance(each, ast.Call)]
            if any(map(pattern.fullmatch, calls)):
                found.add(function.name if function is outer else f"{outer.name}.{function.name}")
    return found


@pytest.mark.slow
def test_only_the_listed_functions_delete_replica_data():
    paths = [path for package in ("shard", "node") for path in (CLUSTER / package).rglob("*.py")]
    sources = [path.read_text() for path in paths if not any(path.is_relative_to(CLUSTER / each) for each in NO_REPLICAS)]
    assert set().union(*map(callers, sources)) == THE_RULE.union(HELPERS, *EXCEPTIONS.values())


def test_only_the_rule_destroys_a_retired_copy():
    sources = [text for path in CLUSTER.rglob("*.py") if ".destroy" in (text := path.read_text())]
    assert set().union(*[callers(each, re.compile(r".*\.destroy")) for each in sources]) == THE_RULE


@pytest.mark.parametrize("helper", sorted(HELPERS))
def test_a_new_caller_of_a_helper_is_found(helper):
    owner = {"StoredShard": "stored", "Salvage": "salvage", "ShardReplica": "replica"}.get(helper.partition(".")[0], "other")
    assert callers(f"class New:\n def method(self): self.{owner}.{helper.rpartition('.')[2]}()") == {"New.method"}
