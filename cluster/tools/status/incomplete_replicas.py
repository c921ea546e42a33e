"""Reports the incomplete copies of the shards. A voter that is still missing documents, large files or history is not a copy.

Only a replica's own node knows what it is missing.

History that no voter can supply, as after a recovery that gave it up, would keep a shard incomplete forever. A replica that is
missing only such history counts as a copy, and the loss is reported instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from typing import Any, Final

from cluster.foundation.humanize import natural_order, numbers
from cluster.foundation.suggestions import moot
from cluster.tools.rpc.rows import Row, row_of
from cluster.tools.status.model import ClusterModel

_UNAVAILABLE: Final = "unavailable_history"
_MISSING: Final = {"state": "documents", "files": "large files", "history": "command history"}


def incomplete_copies(answers: Sequence[Any], alive: Set[str]) -> Row:
    """Return the keys of `moot status --json` that say what replicas are missing.

    answers: the GetStatus responses of all nodes.
    alive: the nodes that are running.
    """
    incomplete = []
    lost = set()
    for answer in answers:
        for row in map(row_of, answer.replicas_incomplete):
            if row["missing"] == _UNAVAILABLE and alive >= set(row["voters"]):
                lost.update(row["shards"])
                continue
            missing = "history" if row["missing"] == _UNAVAILABLE else row["missing"]  # a stopped voter may have it
            incomplete.append({"node_id": answer.node_id, "missing": missing, "shards": row["shards"]})
    corrupt = [{"node_id": answer.node_id, "shard": shard} for answer in answers for shard in answer.shards_history_corrupt]
    return {"replicas_incomplete": incomplete, "shards_history_lost": sorted(lost), "replicas_history_corrupt": corrupt}


def warnings(model: ClusterModel) -> Iterator[tuple[str, str, str]]:
    """Yield the topic, text and next step of each warning about incomplete copies. A full disk explains its own."""
    incomplete = [row for row in model.data.get("replicas_incomplete", ()) if row["node_id"] not in model.full]
    for missing, what in _MISSING.items():
        if rows := [row for row in incomplete if row["missing"] == missing]:
            nodes = ", ".join(sorted({row["node_id"] for row in rows}, key=natural_order))
            shards = numbers(sorted({shard for row in rows for shard in row["shards"]}))
            text = f"{shards}: the copies on {nodes} are incomplete, because {what} must still be transferred"
            yield "incomplete", text, "keep the other nodes running until the transfer ends: moot status --wait-healthy"
    if lost := model.data.get("shards_history_lost"):
        text = f"{numbers(lost)}: part of the command history is lost, because no replica can supply it"
        yield "lost_history", text, "current state is unaffected; to list a document's missing commands: moot doc log SPACE/KEY"
    for row in model.data.get("replicas_history_corrupt", ()):
        text = f"shard {row['shard']}: part of the command history on {row['node_id']} is corrupt"
        move = moot("shards move", row["shard"], from_=row["node_id"], to="NODE")
        yield "corrupt_history", text, f"check that disk, and replace the replica: {move}"
