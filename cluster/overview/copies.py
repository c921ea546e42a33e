"""Counts the complete copies of the shards. A voter that is still missing documents, large files or history is not a copy.

Only a replica's own node knows what it is missing. Nodes before release 0.5 do not report it, so their replicas count.

History that no voter can supply, as after a recovery that gave it up, would keep a shard incomplete forever. A replica that is
missing only such history counts as a copy, and the loss is reported instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from cluster.overview.rows import Row, row_of
from cluster.overview.words import natural_order, numbers

_UNAVAILABLE: Final = "unavailable_history"
_MISSING: Final = {"state": "documents", "files": "large files", "history": "command history"}


def copies_data(status: Any, answers: Sequence[Any], alive: set[str], silent: int) -> Row:
    """Return the keys of `moot status --json` that depend on which copies are complete.

    status: the GetStatus response that describes the cluster.
    answers: the GetStatus responses of all nodes.
    alive: the nodes that are running.
    silent: the number of other nodes, which do not respond although `status` counts them as alive.
    """
    incomplete, lost = [], set()
    complete: dict[tuple[int, frozenset[str]], set[str]] = {}
    lagging = {each.node_id for answer in answers for each in answer.replicas_lagging}
    for answer in answers:
        for row in map(row_of, answer.replicas_incomplete):
            voters = frozenset(row["voters"])
            if row["missing"] == _UNAVAILABLE and voters <= alive:
                lost.update(row["shards"])
                continue
            missing = "history" if row["missing"] == _UNAVAILABLE else row["missing"]  # a stopped voter may have it
            incomplete.append({"node_id": answer.node_id, "missing": missing, "shards": row["shards"]})
            for shard in row["shards"]:
                complete.setdefault((shard, voters), (alive - lagging) & voters).discard(answer.node_id)
    fewest = [len(nodes) for nodes in complete.values()]
    # Nodes of release 0.2 do not report the replica count.
    voters_alive = status.copies if status.copies_wanted else None
    return {
        "failures_tolerated": max(0, min([status.failures_tolerated - silent, *[count - 1 for count in fewest]])),
        "copies": None if voters_alive is None else min([voters_alive, *fewest]),
        "voters_alive": voters_alive,
        "replicas_incomplete": incomplete,
        "shards_history_lost": sorted(lost),
    }


def warnings(data: Row) -> Iterator[tuple[str, str, str]]:
    """Yield the topic, text and next step of each warning about incomplete copies."""
    for missing, what in _MISSING.items():
        if rows := [row for row in data.get("replicas_incomplete", ()) if row["missing"] == missing]:
            nodes = ", ".join(sorted({row["node_id"] for row in rows}, key=natural_order))
            shards = numbers(sorted({shard for row in rows for shard in row["shards"]}))
            text = f"{shards}: the copies on {nodes} are incomplete, because {what} must still be transferred"
            yield "incomplete", text, "keep the other nodes running until the transfer ends: moot status --wait-healthy"
    if lost := data.get("shards_history_lost"):
        text = f"{numbers(lost)}: part of the command history is lost, because no replica can supply it"
        yield "lost_history", text, "current state is unaffected; to list a document's missing commands: moot doc log SPACE/KEY"
