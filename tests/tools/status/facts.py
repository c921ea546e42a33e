"""The facts from which `moot status` derives its diagnosis."""

from __future__ import annotations

from typing import Any

from cluster.tools.status.verdict import diagnose


def findings(data, now_ms):
    return diagnose(data, now_ms, whole=True)["findings"]


def cluster_of(**row: Any) -> dict[str, Any]:
    """The data of `moot status` for a cluster with one node. row: the known values of the node."""
    names = ("clock_ahead_ms", "disk_free_bytes", "disk_free_bytes_min", "memory_bytes", "memory_free_bytes", "files_short")
    names += ("version", "python_version")
    node = {
        "node_id": "n1",
        "state": "alive",
        "gateway_address": "h:1",
        "labels": {},
        "standing": "active",
        "shards_led": 0,
        **dict.fromkeys(names),
        **row,
    }
    lists = ("shards_without_quorum", "shards_leaderless", "shards_under_replicated", "halted", "unreachable")
    lists += ("replicas_lagging", "peer_problems", "recent_work", "expiries", "voters_missing", "recovery_unfinished")
    lists += ("failure_domains",)
    placement: dict[str, Any] = {"standstill": None, "automatic": True, "shards": [], "remaining_ms": None}
    placement |= {"nodes": [{}], "settled": True}
    return {
        **{name: [] for name in lists},
        "documents_ahead_ms": 0,
        "shards_total": 4,
        "failures_tolerated": 1,
        "copies": 3,
        "copies_wanted": 3,
        "archive": None,
        "secrets": None,
        "alarms_held": False,
        "maintenance": None,
        "placement": placement,
        "nodes": [node],
    }
