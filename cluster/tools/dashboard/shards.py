"""The dashboard's shard list: the number of shards in each condition, and one page of shards with the unhealthy ones first."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from cluster.tools.rpc.rows import Row, value_of

CONDITIONS: Final = ("no majority", "no leader", "halted", "replaying", "lags", "lacks a replica", "changes", "fine")
"""The shard conditions, from most to least severe."""


def conditions(status: Mapping[str, Any]) -> dict[int, str]:
    """Return the condition of each unhealthy shard. `status` has the format of `moot status --json`."""
    found: dict[int, str] = {}
    reported = (
        status["shards_without_quorum"],
        status["shards_leaderless"],
        [row["shard"] for row in status["halted"]],
        [row["shard"] for row in status["replicas_replaying"]],
        [row["shard"] for row in status["replicas_lagging"]],
        status["shards_under_replicated"],
        status["shards_changing"],
    )
    for condition, shards in zip(CONDITIONS, reported, strict=False):
        for shard in shards:
            found.setdefault(shard, condition)
    return found


def shards_page(listed: Any, status: Mapping[str, Any], wanted: str, limit: int) -> Row:
    """Build the shard list for the UI.

    listed: the ListShards response.
    wanted: a shard ID, node or condition to filter by; empty for all shards.
    """
    known = conditions(status)
    counts = Counter(known.get(shard.shard_id, CONDITIONS[-1]) for shard in listed.shards)
    rows = [_row(shard, known.get(shard.shard_id, CONDITIONS[-1])) for shard in listed.shards if _fits(shard, known, wanted)]
    rows.sort(key=lambda row: (CONDITIONS.index(row["condition"]), row["shard"]))
    return {
        "conditions": [{"condition": each, "count": counts[each]} for each in CONDITIONS if counts[each]],
        "found": len(rows),
        "shards": rows[:limit],
    }


def _fits(shard: Any, known: Mapping[int, str], wanted: str) -> bool:
    if not wanted:
        return True
    if wanted.isdecimal():
        return str(shard.shard_id) == wanted
    names = {shard.leader, *(replica.node_id for replica in shard.replicas)}
    return wanted in names or wanted == known.get(shard.shard_id, CONDITIONS[-1])


def _row(shard: Any, condition: str) -> Row:
    return {
        "shard": shard.shard_id,
        "condition": condition,
        "leader": (shard.leader or None) if condition != CONDITIONS[0] else None,
        "replicas": [{"node": replica.node_id, "role": value_of(replica, "role")} for replica in shard.replicas],
        "keys_permille": round(1000 * (shard.hash_end - shard.hash_begin) / (1 << 32)),
        "commit_index": shard.commit_index,
    }
