"""The errors that cost shards their availability or redundancy: each root cause, followed by its consequences."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence, Set
from typing import Final

from cluster.foundation.humanize import counted, duration, natural_order, numbers, size
from cluster.foundation.suggestions import moot
from cluster.ids import NodeId, is_router, name_of
from cluster.node.transport.peer import Refusal
from cluster.tools.rpc.progress import combine, describe
from cluster.tools.rpc.rows import Row
from cluster.tools.status import remedies
from cluster.tools.status.finding import Finding, finding
from cluster.tools.status.halts import text_of
from cluster.tools.status.model import LOOPBACK, ClusterModel

GOSSIP_OFF_MS_MAX: Final = 60_000
"""A secure cluster drops the gossip of a node with a larger clock offset. See
`cluster.foundation.security.gossip_encryption`.
"""


def outages(model: ClusterModel) -> Iterator[Finding]:
    """Yield the errors about nodes, disks, replicas and shards, causes first."""
    halted = {row["shard"] for row in model.data["halted"]}
    yield from _map_conflicts(model)
    yield from _missing_directories(model)
    causes = [*_cuts(model), *_setting_mismatches(model), *_blocked_links(model.blocked_links), *_nodes_down(model)]
    yield from _mark_consequences(causes, [*_quorum(model), *_leaderless(model, model.leaderless - halted)])
    yield from _full_disks(model)
    yield from _mark_consequences(_halts(model), [*_report_blocked(model), *_leaderless(model, model.leaderless & halted)])
    yield from _replays(model)
    yield from _mark_consequences(_peer_problems(model), _lagging(model))
    yield from map(_slow_link, model.data.get("slow_links", ()))


def _mark_consequences(causes: Iterable[Finding], consequences: Iterable[Finding]) -> list[Finding]:
    found = list(causes)
    return found + [each | {"consequence": bool(found)} for each in consequences]


def _error(about: str, text: str, next_step: str = "") -> Finding:
    return finding("error", about, text, next_step)


# -- nodes -----------------------------------------------------------------------------------------------------------


def _cuts(model: ClusterModel) -> Iterator[Finding]:
    """Report what `moot cut` has cut off, even before the other nodes notice."""
    for name, nodes in model.cuts.items():
        yield _error("cut", f"{describe_cut(name, nodes)} is cut off from the other nodes", moot("heal", name))


def describe_cut(name: str, servers: Sequence[str]) -> str:
    """Describe the node or region that a cut isolates."""
    return name if name in servers else f"region {name} ({', '.join(servers)})"


def _nodes_down(model: ClusterModel) -> Iterator[Finding]:
    """Report the nodes that are down or silent. A domain whose nodes are all down for no known reason is one finding."""
    absent = model.absent
    remaining = {node for node, row in model.nodes.items() if not row.get("cut") or row["process"] != "running"}
    for domain, nodes in model.lost_domains:
        if remaining.issuperset(nodes) and not any(_explain_absence(model, node) for node in nodes):
            yield _report_lost_domain(model, domain, nodes)
            remaining.difference_update(nodes)
    for host, nodes in model.hosts(remaining):
        explained = {node: _explain_absence(model, node) for node in nodes if node in absent}
        if len(explained) == len(nodes) > 1 and not any(explained.values()):
            yield _error("node", _describe_loss(model, f"host {host}", nodes), remedies.for_down_nodes(model, nodes))
            continue
        for node, found in explained.items():
            yield found or _error("node", _absence(model.nodes[node]), remedies.for_down_nodes(model, [node]))


def _report_lost_domain(model: ClusterModel, domain: str, nodes: Sequence[NodeId]) -> Finding:
    if len(nodes) > 1:
        text = _describe_loss(model, domain, nodes)
    else:  # one node is no evidence that its whole region or zone has failed
        text = f"{_absence(model.nodes[nodes[0]])}, and {domain} has no other node"
    return _error("node", text, remedies.for_down_nodes(model, nodes))


def _describe_loss(model: ClusterModel, domain: str, nodes: Sequence[NodeId]) -> str:
    state = "is down" if model.silent.isdisjoint(nodes) else "does not answer"
    return f"{domain} ({', '.join(nodes)}) {state}"


def _absence(row: Row) -> str:
    what = {"alive": "does not answer", "left": "was stopped"}.get(row["state"], f"is {row['state']}")
    return f"{row['node_id']} {what}"


def _explain_absence(model: ClusterModel, node: NodeId) -> Finding | None:
    """Return the finding for an absent node if the reason for its absence is known."""
    row = model.nodes[node]
    data = model.data
    runs = row.get("process") in (None, "running")
    # The clock offset of a node is known only while it is connected.
    if runs and data["secrets"] is not None and abs(row["clock_ahead_ms"] or 0) > GOSSIP_OFF_MS_MAX:
        taken_for = "stopped" if row["state"] == "left" else row["state"]
        text = f"{clock_offset(row)}, so they drop its gossip and consider it {taken_for}"
        return _error("clock", text, "set it (chrony, timedatectl); the node does not need a restart")
    if row["state"] == "alive" and row["files_short"]:
        return out_of_files(node)

    maintenance = data["maintenance"] or {}
    if row["labels"].get("host") == maintenance["host"] if maintenance.get("host") else node == maintenance.get("node_id"):
        return _error("node", f"{_absence(row)}, under maintenance", "start it again")
    if not runs:
        return _error("node", f"{_absence(row)}: its process is {row['process']}", moot("restart", node))
    if _is_stranded_on_loopback(model, node):
        text = f"{_absence(row)}: it advertises the loopback address {row['peer_address']}, which other machines cannot dial"
        return _error("node", text, "set `host` or `advertise` to the network address of its machine, and restart it")
    if any(node in work["peers_hanging"] for work in data["recent_work"]):
        text = f"{_absence(row)}: its process hangs; its machine acknowledges packets, but the node sends no replies"
        return _error("node", text, "check whether the process is suspended or swapping; otherwise restart it")
    return None


def _is_stranded_on_loopback(model: ClusterModel, node: NodeId) -> bool:
    """Whether a node has a loopback address although the live nodes have network addresses."""
    on_loopback = {name for name, row in model.nodes.items() if row.get("peer_address", "").startswith(LOOPBACK)}
    return node in on_loopback and bool(model.alive) and on_loopback.isdisjoint(model.alive)


def clock_offset(row: Row) -> str:
    """Describe the offset of a node's clock."""
    ahead_ms = row["clock_ahead_ms"]
    return f"{row['node_id']}: its clock is {duration(abs(ahead_ms))} {'ahead of' if ahead_ms > 0 else 'behind'} the others"


def out_of_files(node: NodeId) -> Finding:
    """Return the finding for a node that is short of file descriptors."""
    text = f"{node} rejects new connections: it is running out of file descriptors"
    return _error("files", text, "raise its limit: LimitNOFILE of systemd, ulimit -Hn")


def _missing_directories(model: ClusterModel) -> Iterator[Finding]:
    for node in sorted(model.without_directory, key=natural_order):
        text = f"{node}: its data directory was deleted, moved or replaced, so it loses its replicas when it stops"
        yield _error("data_directory", text, remedies.for_missing_directory(model, node))


def _full_disks(model: ClusterModel) -> Iterator[Finding]:
    """Report one finding for each host. The lag of its replicas and the moves that wait for it are not reported."""
    for _, nodes in model.hosts(model.full):
        free, least = (model.nodes[nodes[0]][key] for key in ("disk_free_bytes", "disk_free_bytes_min"))
        text = f"{', '.join(nodes)}: the disk is full"
        if free is not None and least is not None and free < least:
            text += f" ({size(free)} left; commands are rejected below {size(least)})"
        if starved := model.without_space & model.shards_on(set(nodes)):
            text += f", which stops the writes to {numbers(sorted(starved))}"
        yield _error("disk", text, remedies.for_full_disk(model, nodes))


# -- shards ----------------------------------------------------------------------------------------------------------


def _map_conflicts(model: ClusterModel) -> Iterator[Finding]:
    if conflicts := model.data.get("shard_map_conflicts"):
        evidence = conflicts[min(conflicts, key=natural_order)][0]
        text = f"the nodes have different shard maps, so documents can exist twice: {evidence}"
        yield _error("shard_map", text, "stop the clients, and move the data to a new cluster: docs/repair.md")


def _quorum(model: ClusterModel) -> Iterator[Finding]:
    if model.without_quorum:
        text = f"{numbers(sorted(model.without_quorum))}: no majority of the voters is alive, so no commands are accepted"
        yield _error("quorum", text, "" if model.data["recovery_unfinished"] else remedies.for_lost_quorum(model))
    if lost := ",".join(model.data["recovery_unfinished"]):
        yield _error("quorum", f"the recovery without {lost} is not finished", remedies.for_unfinished_recovery(model))
    if short := sorted(set(model.data["shards_under_replicated"]) - model.without_quorum):
        yield _error("replicas", f"{numbers(short)}: a replica is on a node that is not alive")


def _leaderless(model: ClusterModel, shards: Set[int]) -> Iterator[Finding]:
    if shards:
        yield _error("leader", f"{numbers(sorted(shards))}: no leader", remedies.for_leaderless(model, shards))


def _report_blocked(model: ClusterModel) -> Iterator[Finding]:
    for shard in model.blocked:
        text = f"shard {shard} is blocked: no up-to-date voter is healthy"
        yield _error("leader", text, remedies.for_blocked_shard(model, shard))


# -- replicas --------------------------------------------------------------------------------------------------------


def _halts(model: ClusterModel) -> Iterator[Finding]:
    lagging = {(row["shard"], row["node_id"]) for row in model.data["replicas_lagging"]}
    for row in model.data["halted"]:
        if (row["shard"], row["node_id"]) not in lagging:  # the leader's lag report is more informative
            severity = "note" if row["kind"] == "stalled" and model.is_growing else "error"
            yield finding(severity, "halted", text_of(row), remedies.for_halt(model, row))


def _replays(model: ClusterModel) -> Iterator[Finding]:
    # A full disk or missing code suspends a replay. Each has its own finding, because waiting may not help.
    stalled = {(row["shard"], row["node_id"]) for row in model.data["halted"] if row["kind"] == "stalled"}
    replaying = model.data.get("replicas_replaying", ())
    rows = [row for row in replaying if row["node_id"] not in model.full and (row["shard"], row["node_id"]) not in stalled]
    if not rows:
        return

    waiting = sorted({row["shard"] for row in rows if row["leads"]})
    text = replay_progress(rows)
    if waiting:
        text += f"; requests to {numbers(waiting)} wait until then"
    severity = "note" if model.is_growing else "error"
    yield finding(severity, "replay", text, "wait, because a restart only delays it: moot status --wait-healthy")


def replay_progress(rows: Sequence[Row]) -> str:
    """Describe rows of `replicas_replaying`."""
    nodes = sorted({row["node_id"] for row in rows}, key=natural_order)
    left = counted(sum(row["commit_index"] - row["applied_index"] for row in rows), "entry", "entries")
    progress = combine(row.get("progress") for row in rows)
    state = describe(progress, "entry", "entries") if progress else f"{left} left"
    shards = numbers(sorted({row["shard"] for row in rows}))
    return f"{', '.join(nodes)} {'is' if len(nodes) == 1 else 'are'} replaying the log of {shards}: {state}"


def _blocked_links(links: Sequence[Row]) -> Iterator[Finding]:
    """Yield one finding for each sender whose data is lost. A router's link affects no shard, so it is only a warning."""
    for sender in sorted({link["sender"] for link in links}):
        receivers = sorted(link["receiver"] for link in links if link["sender"] == sender)
        only_routers = is_router(sender) or all(map(is_router, receivers))
        names = ", ".join(map(name_of, receivers))
        text = f"data from {name_of(sender)} does not reach {names}, although heartbeats do, and reconnecting has not helped"
        severity = "warning" if only_routers else "error"
        yield finding(severity, "links", text, remedies.FOR_BLOCKED_LINK)


def _slow_link(link: Row) -> Finding:
    """Describe a link that cannot keep up. Between members, the receiver's replicas fall behind."""
    text = (
        f"the link from {name_of(link['sender'])} to {name_of(link['receiver'])} is too slow for the load: "
        f"it carries {size(link['bytes_per_second'])}/s, and data is waiting"
    )
    if is_router(link["sender"]) or is_router(link["receiver"]):
        return finding("warning", "links", text, remedies.FOR_SLOW_LINK)
    return _error("links", text, remedies.FOR_SLOW_LINK)


def _setting_mismatches(model: ClusterModel) -> Iterator[Finding]:
    for row in model.data["peer_problems"]:
        if Refusal.SETTINGS_DIFFER in row["why"]:
            remedy = "give all initial nodes the same value, and restart each node that you change"
            yield _error("peers", _describe_peer_problem(row), remedy)


def _peer_problems(model: ClusterModel) -> Iterator[Finding]:
    for row in model.data["peer_problems"]:
        if Refusal.SETTINGS_DIFFER not in row["why"]:
            remedy = "compare their releases (moot nodes) and their secrets (moot secrets status)"
            yield _error("peers", _describe_peer_problem(row), remedy)


def _describe_peer_problem(row: Row) -> str:
    return f"{row['node_id']} and {row['peer']} cannot communicate: {row['why']}"


def _lagging(model: ClusterModel) -> Iterator[Finding]:
    lagging = [row for row in model.data["replicas_lagging"] if row["node_id"] not in model.full]
    for node in dict.fromkeys(row["node_id"] for row in lagging):
        rows = [row for row in lagging if row["node_id"] == node]
        leaders = ", ".join(sorted({row["leader"] for row in rows}))
        text = (
            f"{node} lags on {numbers(sorted({row['shard'] for row in rows}))} and has accepted no entries from {leaders} for "
            f"{duration(max(row['for_ms'] for row in rows))}"
        )
        remedy = f"check the logs of {node} and {leaders}, and that their releases are compatible: moot nodes"
        yield _error("lagging", text, remedy)
