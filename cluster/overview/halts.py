"""The remedy for each kind of replica that does not apply its log: see `Halted.kind` in admin.proto."""

from __future__ import annotations

from typing import Any, Final

_ISOLATE: Final = "moot shards isolate {shard} {raft_index} {offset} --reason TEXT"

REMEDIES: Final = {
    "command": _ISOLATE,
    "asking": "wait some seconds: the node asks the other replicas whether they have applied the command",
    "rebuilding": "wait: the replica is rebuilt from one that has applied the command",
    "isolating": "wait: the command is being isolated",
    "quorum": "start the nodes that are down; without a majority the command cannot be isolated",
    "system": "remove the cause (memory, release), delete suspects.json in the data directory of {node_id}, and restart it",
    "code": "restart {node_id} with a release, packages and memory that can run the code",
    "log": "restart {node_id}; if this recurs, replace its replica: moot shards move {shard} --from {node_id} --to NODE",
    "failed": "restart {node_id}, and report the traceback in its log as a bug: moot support bundle",
    "damaged": "wait: the shard's leader rebuilds the replica",
    "diverged": "moot doc divergences",
    "stalled": "wait; if it lasts, start the nodes that are down: they may have the code",
    "lost": "wait: the shard's leader replaces the replica",
    "lagging": "see the log of {node_id}",
}


def remedy_of(row: dict[str, Any]) -> str:
    """The next step for a row of `halted`. Nodes before release 0.4 report no kind."""
    without_kind = _ISOLATE if row.get("document") else "moot shards list --halted"
    return REMEDIES.get(row.get("kind") or "", without_kind).format(**row)
