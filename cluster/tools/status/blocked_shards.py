"""The remedies for blocked shards, which have a majority of their voters but cannot resume by the usual remedy for a halt.

Only a healthy leader sends snapshots. If every voter is either faulty or needs a snapshot, no replica is rebuilt, and an
isolation may never commit. A recovery is rejected too, until the operator ends the majority by stopping nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from cluster.ids import NodeId
from cluster.raft.quorum import has_quorum
from cluster.tools.status.halts import recovery_command

Row = dict[str, Any]
_AT_COMMAND: Final = frozenset({"command", "isolating"})
_BLOCKING: Final = _AT_COMMAND | {"damaged", "diverged"}
"""The kinds of halt whose usual remedy depends on other replicas."""


def blocked_remedies(data: Row) -> Iterator[tuple[int, str]]:
    """Yield each blocked shard in the output of `moot status --json`, with its next step."""
    down = sorted(row["node_id"] for row in data["nodes"] if row["state"] != "alive")
    alive = frozenset(row["node_id"] for row in data["nodes"]).difference(down)
    kinds: dict[int, dict[NodeId, str]] = {}
    logs: dict[int, dict[NodeId, Row]] = {}
    for row in data["halted"]:
        kinds.setdefault(row["shard"], {})[row["node_id"]] = row.get("kind", "")
    for row in data.get("replica_logs", ()):
        logs.setdefault(row["shard"], {})[row["node_id"]] = row
    recover = partial(_recovery_without, down=down)
    for shard in sorted(kinds.keys() & logs.keys()):
        if remedy := _remedy(kinds[shard], logs[shard], alive, recover):
            yield shard, f"start {','.join(down)}; if that is impossible, {remedy}" if down else remedy


def _remedy(
    kinds: Mapping[NodeId, str], logs: Mapping[NodeId, Row], alive: frozenset[NodeId], recover: Callable[[list[NodeId]], str]
) -> str:
    """Return the remedy for one shard if only the nodes in `alive` remain, or an empty string if it is not blocked.

    recover: returns the advice to stop some more nodes and recover the shard.
    """
    if corrupt := [node for node, kind in kinds.items() if kind == "only_copy"]:
        # A learner can continue the shard, whereas a restore would set back all shards.
        return recover(corrupt) if any(node not in kinds and row["last_index"] for node, row in logs.items()) else ""
    ends = {node: (row["last_term"], row["last_index"]) for node, row in logs.items()}
    oldest_first = sorted(logs, key=lambda node: (ends[node], node))
    newest = logs[oldest_first[-1]]

    def is_majority(nodes: Collection[NodeId]) -> bool:
        return has_quorum(frozenset(nodes), newest["voters"], newest["outgoing"])

    voting = {node for node in alive.intersection([*newest["voters"], *newest["outgoing"]]) if kinds.get(node) != "lost"}
    if not (voting and voting <= logs.keys() and is_majority(voting)):  # a voter that reports no log may be able to lead
        return ""
    behind = [node for node in oldest_first if node in voting]
    current = [behind.pop()]
    while behind and any(ends[behind[-1]] >= (logs[node]["snapshot_term"], logs[node]["snapshot_index"]) for node in current):
        current.append(behind.pop())
    faults = {kinds.get(node) for node in current}
    if not faults <= _BLOCKING:
        return ""
    if diverged := [node for node in current if kinds[node] == "diverged"]:
        return (
            f"copy the voters' data directories, and restart {diverged[0]}, which then continues with the state that the "
            "majority has outvoted"
        )
    if faults & _AT_COMMAND:
        if is_majority(current):
            return ""
        fewest = next(behind[:count] for count in range(len(behind) + 1) if not is_majority([*current, *behind[count:]]))
        return recover(fewest)
    if not behind and "lost" not in kinds.values():  # a replica that has lost its log may have intact documents
        return "keep the data directories, because every voter is corrupt, and see moot backup restore --help"
    # The last corrupt voter stops voting by itself once a candidate asks for its vote. It then stays up, so that the plan names
    # the entries that are lost with it. A lagging replica asks only if its own configuration has both of them as voters.
    is_asked = not behind or any({node, current[0]} <= {*logs[node]["voters"], *logs[node]["outgoing"]} for node in behind)
    stopped = current[1:] if is_asked else current
    return recover(stopped) if stopped else ""


def _recovery_without(stopped: Sequence[NodeId], down: Sequence[NodeId]) -> str:
    command = recovery_command(lost=[*stopped, *down])
    # Only a running node can report the data of other shards that would be lost with it.
    return (
        f"run `{command}`, whose error names any shards that would lose data; to accept that, "
        f"stop {','.join(sorted(stopped))}, keep all data directories, and repeat the command"
    )
