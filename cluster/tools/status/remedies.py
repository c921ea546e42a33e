"""The remedies for outages. Each lists only the actions whose preconditions hold in the model, least data loss first."""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set

from cluster.foundation.humanize import numbers
from cluster.foundation.suggestions import moot
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.tools.rpc.rows import Row
from cluster.tools.status.halts import recovery_command, remedy_of
from cluster.tools.status.model import ClusterModel

FOR_BLOCKED_LINK = "check the MTU of this path (ping -M do -s 1472), and any firewall or proxy in front of peer_port"
FOR_SLOW_LINK = "wait if this is a burst; otherwise add bandwidth, or write less"
_RESTORE = "the only copy of shard 0 is corrupt, which rules out a recovery: moot backup restore --help"


def for_down_nodes(model: ClusterModel, nodes: Sequence[NodeId]) -> str:
    """Return the remedy for one node that is down, or for all nodes of a host or zone."""
    if set(nodes) <= set(model.data["recovery_unfinished"]):
        return ""  # they may be fenced already
    start = f"start it, or investigate: {moot('nodes', why=nodes[0])}"
    if not model.can_change_members:
        return start

    first = "add a machine (moot node invite), then: " if model.lacks_nodes_without(set(nodes)) else ""
    whole_hosts = model.hosts(model.nodes)
    removals: list[str] = []
    for host, there in model.hosts(nodes):
        if len(there) > 1 and (host, there) in whole_hosts:
            removals.append(moot("node decommission --host", host))
        else:
            removals += [moot("node decommission", node) for node in there]
    return f"{start}; if it is permanently lost: {first}{' && '.join(removals)}"


def for_full_disk(model: ClusterModel, nodes: Sequence[NodeId]) -> str:
    """Return the remedy for the nodes of one machine that are out of disk space."""
    free = "free up disk space or enlarge the disk; no restart is needed"
    leading = [node for node in nodes if model.nodes[node]["shards_led"]]
    if leading and model.can_change_members:
        return f"{free}; meanwhile, move its leaders away: {moot('node drain', leading[0])}"
    return free


def for_missing_directory(model: ClusterModel, node: NodeId) -> str:
    """Return the remedy for a running node whose data directory is missing."""
    keep = "do not restart it; if the directory was moved, move it back"
    if not model.can_change_members or model.tolerance.stopped:
        return f"{keep}; otherwise save each space now: moot space export SPACE FILE"
    first = "add a machine (moot node invite), then: " if model.lacks_nodes_without({node}) else ""
    return f"{keep}; otherwise: {first}{moot('node decommission', node)}"


def for_lost_quorum(model: ClusterModel) -> str:
    """Return the remedy for shards that have no majority of live voters."""
    recovery = _recovery_without(model, model.missing) if model.missing else "moot shards list"
    return _unless_final(model, f"start the nodes that are down to avoid data loss; if they are permanently lost: {recovery}")


def for_unfinished_recovery(model: ClusterModel) -> str:
    """Return the remedy for an interrupted recovery."""
    lost = set(model.data["recovery_unfinished"])
    first = "" if model.missing <= lost else "start the other nodes that are down; if they are lost too, "
    return _unless_final(model, f"{first}continue it: {_recovery_without(model, model.missing | lost)}")


def for_blocked_shard(model: ClusterModel, shard: int) -> str:
    """Return the remedy for a shard in `model.blocked`."""
    return _unless_final(model, model.blocked[shard])


def for_leaderless(model: ClusterModel, shards: Set[int]) -> str:
    """Return the remedy for leaderless shards that have a quorum according to the shard map.

    The map misses any move that the lost leader had not yet reported, and lists voters that have lost their logs. Only a
    recovery's survey of all replicas is conclusive, and the recovery is rejected if a quorum remains.
    """
    if lost_logs := {row["shard"] for row in model.data["halted"] if row["kind"] == "lost"} & shards:
        if model.down:
            steps = f"start the nodes that are down; if they are permanently lost: {_recovery_without(model, model.down)}"
        else:
            steps = f"copy the data directories, then: {recovery_command(shard=min(lost_logs))}"
        rest = f"if none succeeds, lost logs have left {numbers(sorted(lost_logs))} without a quorum: {steps}"
    elif model.down:
        rest = (
            "if none succeeds, start the nodes that are down, to which voters may have moved; "
            f"if they are permanently lost: {_recovery_without(model, model.down)}"
        )
    elif shards <= {row["shard"] for row in model.data["halted"]}:
        return _unless_final(model, "")  # the halts have their own remedies
    else:
        rest = "then: moot nodes"
    return _unless_final(model, f"an election takes seconds; {rest}")


def for_halt(model: ClusterModel, row: Row) -> str:
    """Return the remedy for a row of `halted`, or an empty string if its shard is blocked, which rules out that remedy."""
    if row["shard"] in model.blocked:
        return ""
    if row["kind"] == "stalled" and not (model.down or model.silent):
        return f"wait; if this persists, see the log of {row['node_id']}"
    remedy = remedy_of(row)
    return _unless_final(model, remedy) if row["kind"] == "only_voter" else remedy


def _recovery_without(model: ClusterModel, lost: Iterable[NodeId]) -> str:
    """Return the recovery command, after whatever would make it fail."""
    first = f"free up disk space on {', '.join(sorted(model.full))}, then " if model.full else ""
    if model.system_halts("system"):
        first += "end the halt of shard 0, then "
    return first + recovery_command(lost=lost)


def _unless_final(model: ClusterModel, remedy: str) -> str:
    """Return `remedy`, unless no recovery can finish because the system shard could not record it."""
    return _RESTORE if model.system_halts("only_copy") and SYSTEM_SHARD not in model.blocked else remedy
