"""The findings of `moot status` and the dashboard, most urgent first, as a pure function of the cluster's model."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from cluster.documents.stored_formats.releases import MUST_BE_DEPLOYED
from cluster.foundation.humanize import counted, duration, moment, natural_order, numbers, size
from cluster.foundation.suggestions import moot
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.tools.rpc.progress import combine, describe, describe_upgrade
from cluster.tools.status import divergences, incomplete_replicas, lost_code
from cluster.tools.status.archive_findings import archive_findings
from cluster.tools.status.bottlenecks import failing_code, hoarding_clients, lost_packets, slow_disks, slow_workers
from cluster.tools.status.finding import Finding, finding
from cluster.tools.status.halts import failure_warnings, frozen_warnings
from cluster.tools.status.latency_attribution import long_work, slow_answers, waiting_answers
from cluster.tools.status.model import ClusterModel
from cluster.tools.status.outages import clock_offset, out_of_files, outages
from cluster.tools.status.replication import missing_replicas
from cluster.tools.status.retired_copies import retired_findings
from cluster.tools.status.runaway_documents import backoffs, message_loops, stalled_asks
from cluster.tools.status.version_skew import mixture, python_mixture

CLOCK_OFF_MS_MAX: Final = 500
"""A leader with a larger clock offset keeps its timestamps near the median of its voters. At 2 s, it transfers leadership."""
DOCUMENTS_AHEAD_MS_MAX: Final = 2_000
"""Normal clock skew puts document time ahead by less than this."""
"""The rate of `cluster.shard.slewed_clock`."""
MEMORY_FREE_LOW: Final = 256 << 20
"""With fewer bytes of free memory, the next snapshot or compaction may trigger the kernel's OOM killer."""
DAY_MS: Final = 86_400_000
EXPIRES_SOON_MS: Final = 14 * DAY_MS
WAL_DELETED_ERROR_MS: Final = 600_000
"""After this time, a deleted write-ahead log is only a warning, so that it does not block a rolling restart."""
REASONS_SHOWN_MAX: Final = 3
MOVES_SHOWN_MAX: Final = 5
SLOW: Final = "slow"
"""The topic of the high-latency finding.

It does not block a rolling restart, because users cause it and it may last for days.
"""
HINDRANCES: Final = {
    "slow_disk": slow_disks,
    "network": lost_packets,
    "code": failing_code,
    "backoff": backoffs,
    "message_loop": message_loops,
    "workers": slow_workers,
    "stalled_asks": stalled_asks,
    "clients": hoarding_clients,
}


def findings(model: ClusterModel, now_ms: int) -> list[Finding]:
    """Return all findings, with each root cause before its consequences. `now_ms` is Unix time."""
    data = model.data
    found = [
        *outages(model),
        *_stale_addresses(model),
        *_vitals(model),
        *_redundancy(model),
        *_labels(model),
        *_stored_data(model),
        *_report_deleted_logs(data, now_ms),
        *_secrets(data),
        *_report_rejected_hosts(model),
        *_time(data),
        *archive_findings(data["archive"]),
        *_expiries(data["expiries"], now_ms),
        *[finding("warning", "divergence", *each) for each in divergences.warnings(data.get("divergences", ()), now_ms)],
        *_exposures(data.get("exposures", [])),
        *_slowness(data),
        *_held_alarms(data),
        *_maintenance(data, now_ms),
        *_releases(data),
        *_placement(model),
    ]

    order = ("error", "warning", "note")
    return sorted(found, key=lambda each: order.index(each["severity"]))


def _stale_addresses(model: ClusterModel) -> Iterator[Finding]:
    """Yield the given addresses that are silent and belong to no member. They say nothing about the cluster's health."""
    members = {row["gateway_address"] for row in model.nodes.values()}
    for address in sorted(set(model.data["unreachable"]) - members):
        text = f"{address} does not answer, and no member has that address"
        yield finding("warning", "address", text, "compare your addresses with: moot nodes")


# -- shards ----------------------------------------------------------------------------------------------------------


def _redundancy(model: ClusterModel) -> Iterator[Finding]:
    """Report shards whose voters are too few, or depend on one host."""
    data = model.data
    if missing := missing_replicas(model):
        yield missing

    misplaced = {row["name"]: row["shards_misplaced"] for row in data["failure_domains"] if row["shards_misplaced"]}
    if not model.can_change_members:
        return
    for host, shards in misplaced.items():
        if model.short_of_voters.issuperset(shards):
            continue  # on its way from three voters to five, a shard has four, of which two may have to share a host
        text = f"{numbers(shards)} would not survive the loss of host {host}, although there are enough hosts"
        remedy = "wait for the replicas to move (moot shards why), or move them: moot shards move SHARD --from NODE --to NODE"
        yield finding("error", "hosts", text, remedy)

    for host, shared in model.shared_copies.items():
        if host not in misplaced:
            text = f"{numbers(sorted(shared))}: all copies are on host {host}, so they are no protection against losing it"
            yield finding("note", "one_host", text, "to survive that, run nodes on three machines: moot node invite")


def _labels(model: ClusterModel) -> Iterator[Finding]:
    """Report region labels that are missing, or that the measured distances contradict."""
    if unlabeled := sorted(model.domains.without_region, key=natural_order):
        text = f"{', '.join(unlabeled)}: no region label, unlike the other nodes, so replicas are neither spread nor rebalanced"
        yield finding("warning", "labels", text, "restart each with its region in the setting `labels`")
    elif regions := model.members("region"):
        for region, nodes in regions.items():
            parts = [part for site in model.sites if (part := [node for node in site if node in nodes])]
            if len(parts) > 1:
                text = f"region {region} has nodes that are far apart ({_list_sites(parts)}), so its label is probably wrong"
                yield finding("warning", "labels", text, "compare `moot nodes --round-trips`, and correct the setting `labels`")
    elif len(model.sites) > 1 and (model.members("zone") or not model.is_local):
        text = f"the nodes are far apart ({_list_sites(model.sites)}), but have no region label"
        remedy = "add each node's region to the setting `labels`, and restart them one at a time; finish any upgrade first"
        risks = [(site, shards) for site in model.sites if len(site) > 1 and (shards := model.tolerance.without(site))]
        for site, shards in risks[:1]:
            text += f"; losing {' '.join(site)} together would stop {numbers(sorted(shards))}"
        yield finding("warning" if risks else "note", "labels", text, remedy)


def _list_sites(sites: list[list[NodeId]]) -> str:
    return "; ".join(" ".join(site) for site in sites)


def _stored_data(model: ClusterModel) -> Iterator[Finding]:
    data = model.data
    for severity, text, remedy in retired_findings(data.get("retired_copies", ())):
        yield finding(severity, "reserves", text, remedy)
    if kept := data.get("safety_copies"):
        text = f"safety copies from before a recovery remain on {counted(len(kept), 'node')}"
        remedy = "to free their disk space or remove erased data sooner, delete before-recovery/ in each data directory"
        yield finding("note", "safety_copies", f"{text} until {moment(max(kept.values()))} UTC", remedy)
    for warning in incomplete_replicas.warnings(model):
        yield finding("warning", *warning)
    yield from _background_work(data)
    for row in data.get("code_lost", ()):
        # Earlier code may be unused, and an error would block rolling restarts for as long as its source is not found.
        yield finding("error" if row["current"] else "warning", "lost_code", lost_code.describe(row), lost_code.REMEDY)
    for texts in frozen_warnings(data.get("frozen", ())):
        yield finding("warning", "frozen", *texts)
    for row in data.get("suspensions", ()):
        yield finding("warning", "suspended", row["what"], moot("space show", row["space"]))
    for texts in failure_warnings(data.get("failing_spaces", ())):
        yield finding("warning", "failed_commands", *texts)


def _background_work(data: dict[str, Any]) -> Iterator[Finding]:
    for node in dict.fromkeys(row["node_id"] for row in data.get("index_builds", ())):
        builds = [row for row in data["index_builds"] if row["node_id"] == node]
        state = f"{counted(sum(row['documents'] for row in builds), 'document')} so far"
        if progress := combine(row.get("progress") for row in builds):
            state = describe(progress, "document")
        text = f"{node} is building the indexes of {numbers(sorted(row['shard'] for row in builds))}: {state}"
        yield finding("note", "index_builds", text, "before you restart another node: moot status --wait-healthy")
    for row in data.get("upgrades", ()):
        state = describe_upgrade(row)
        yield finding("note", "upgrades", f"{row['space']} is being upgraded, so its queries are incomplete: {state}")


def _held_alarms(data: dict[str, Any]) -> Iterator[Finding]:
    if data["alarms_held"]:
        text = "users, alarms and asks have been waiting since the restore"
        yield finding("warning", "alarms", text, "verify the restored data, then: moot backup release")
    elif closed := data.get("shards_closed"):
        text = f"users are waiting for the overdue alarms of {counted(closed, 'shard')}"
        yield finding("warning", "alarms", text, "wait, or raise the rate: moot backup release --per-second 1000")


# -- security --------------------------------------------------------------------------------------------------------


def _report_deleted_logs(data: dict[str, Any], now_ms: int) -> Iterator[Finding]:
    for node, deleted_ms in data.get("wal_deleted_ms", {}).items():
        severity = "error" if now_ms - deleted_ms < WAL_DELETED_ERROR_MS else "warning"
        text = f"{node}: another program deleted or damaged its write-ahead log; the node has recovered the contents"
        yield finding(severity, "data_directory", text, "exclude its data directory from the cleanup of *.log files")


def _report_rejected_hosts(model: ClusterModel) -> Iterator[Finding]:
    # A node that created a second cluster is alone in it. In a larger cluster, an error would let any host block maintenance.
    severity = "error" if len(model.nodes) == 1 else "warning"
    for node, hosts in model.data.get("rejected_hosts", {}).items():
        text = f"{node}: peer connections from {', '.join(hosts)} keep failing to authenticate as members of this cluster"
        next_step = (
            f"if {node} belonged to their cluster before it lost its disk, stop it, and join that cluster under a new name; "
            "otherwise stop those processes, or correct their settings"
        )
        yield finding(severity, "peers", text, next_step)


def _secrets(data: dict[str, Any]) -> Iterator[Finding]:
    """Report secret rotations that have not reached all nodes."""
    secrets = data["secrets"]
    if secrets is None:
        return

    old = "the stolen ones are still valid" if secrets["stolen_in_use"] else "the old ones are still valid"
    severity = "error" if secrets["stolen_in_use"] else "warning"
    maker = secrets["made_by"]
    if secrets["missing"]:
        text = f"no reachable node has the new secrets that {maker} generated, so {old}"
        yield finding(severity, "secrets", text, f"start {maker}; if it is lost or slow to return: moot secrets rotate")
    elif secrets["nodes_lacking"]:
        text = f"{', '.join(secrets['nodes_lacking'])}: the new secrets have not arrived yet, and {old}"
        yield finding("note", "secrets", text, "nodes normally receive them within seconds; otherwise, check their logs")

    away = [row["node_id"] for row in data["nodes"] if row["state"] != "alive"]
    if away and secrets["theft"]:
        text = f"{', '.join(away)}: if secrets were stolen while it was down, it still trusts the stolen ones"
        yield finding(
            "note", "secrets", text, "before starting it, copy a running node's secrets to its `secrets_file`: docs/security.md"
        )


def _exposures(exposures: list[dict[str, Any]]) -> Iterator[Finding]:
    """Report the spaces whose code has the rules of an earlier release."""
    by_space: dict[str, list[str]] = {}
    for row in exposures:
        by_space.setdefault(row["space"], []).append(row["what"])
    for space, found in by_space.items():
        text = f"space {space}: " + "; ".join(found)
        remedy = "once all nodes are upgraded, run: moot node finish-upgrade"
        if MUST_BE_DEPLOYED in text:
            remedy = f"test its source with this release, and deploy it: {moot('space deploy', space, 'FILE')}"
        yield finding("warning", "privacy", text, remedy)


def _expiries(expiries: list[dict[str, Any]], now_ms: int) -> Iterator[Finding]:
    """Report expiring certificates, and client credentials that predate a secret rotation."""
    for what in dict.fromkeys(row["what"] for row in expiries):
        rows = [row for row in expiries if row["what"] == what]
        left_ms = min(row["at_ms"] for row in rows) - now_ms
        if left_ms > EXPIRES_SOON_MS:
            continue
        left = counted(max(0, left_ms) // DAY_MS, "day")
        when = f"expires in {left}" if left_ms > 0 else "has expired"
        if what == "former_secrets":
            text = f"client credentials from before the secret rotation expire in {left}"
            yield finding("note", "expiry", text, "issue new credentials: moot token create USER --ttl TIME --context FILE")
        elif what == "client_certificate":
            nodes = ", ".join(row["node_id"] for row in rows if row["at_ms"] - now_ms <= EXPIRES_SOON_MS)
            text = f"{nodes}: the client_certificate {when}" + ("" if left_ms > 0 else ", so clients reject the connection")
            next_step = "renew the file; nodes reload it within a minute"
            yield finding("warning" if left_ms > 0 else "error", "expiry", text, next_step)
        else:
            text = f"the CA certificate for {what.removeprefix('issuer:')} {when}; it is required to fetch new signing keys"
            yield finding("warning", "expiry", text, "provide the new certificate: moot authority add NAME --ca FILE")


# -- nodes -----------------------------------------------------------------------------------------------------------


def _vitals(model: ClusterModel) -> Iterator[Finding]:
    """Report the responsive nodes that are short of a resource, or whose clock is wrong."""
    for name, row in model.nodes.items():
        if name in model.down or name in model.silent:
            continue
        free = row["disk_free_bytes"]
        least = row["disk_free_bytes_min"]
        if name not in model.full and free is not None and least is not None and free < 2 * least:
            text = f"{name}: {size(free)} of disk left; below {size(least)} it rejects commands"
            yield finding("warning", "disk", text, "free up disk space")
        if row["files_short"]:
            yield out_of_files(name)
        left = row["memory_free_bytes"]
        if left is not None and left < MEMORY_FREE_LOW:
            text = f"{name}: {size(left)} of memory left on its machine; the node uses {size(row['memory_bytes'])}"
            yield finding("warning", "memory", text, "stop other processes on that machine, or lower cache_bytes_max")
        if abs(row["clock_ahead_ms"] or 0) > CLOCK_OFF_MS_MAX:
            yield finding("warning", "clock", clock_offset(row), "set it (chrony, timedatectl); at 2 s it gives up leadership")


def _time(data: dict[str, Any]) -> Iterator[Finding]:
    """Report document time that is still ahead after fast clocks were corrected."""
    ahead_ms = data["documents_ahead_ms"]
    if ahead_ms > DOCUMENTS_AHEAD_MS_MAX:
        text = (
            f"document time is {duration(ahead_ms)} ahead because the clocks were ahead earlier; "
            f"it is being slewed and will be correct in {duration(data['documents_right_in_ms'])}"
        )
        sooner = "to correct it sooner: moot shards time --speed 50"
        yield finding("warning", "time", text, f"synchronize the clocks of all nodes (chrony, timedatectl); {sooner}")


def _maintenance(data: dict[str, Any], now_ms: int) -> Iterator[Finding]:
    worked_on = data["maintenance"]
    if worked_on is not None:
        host = worked_on.get("host")
        left_ms = max(0, worked_on["until_ms"] - now_ms)
        name = f"host {host}" if host else worked_on["node_id"]
        end = moot("node maintenance --host", host, end=True) if host else moot("node maintenance", name, end=True)
        text = f"{name} is under maintenance for {duration(left_ms)} more: it leads no shards and its replicas stay in place"
        yield finding("note", "maintenance", text, end)


def _releases(data: dict[str, Any]) -> Iterator[Finding]:
    """Report the progress of a rolling upgrade of Moot or Python."""
    if text := mixture(row["version"] for row in data["nodes"]):
        yield finding("note", "releases", text, "moot nodes")
    if text := python_mixture(row["python_version"] for row in data["nodes"]):
        yield finding("note", "pythons", text, "moot nodes")


def _slowness(data: dict[str, Any]) -> Iterator[Finding]:
    """Report high latency and its causes, unless the replay of a leader explains it."""
    is_replaying = any(row["leads"] for row in data.get("replicas_replaying", ()))
    if not is_replaying and (slow := slow_answers(data["recent_work"])) is not None:
        yield finding("error", SLOW, *slow)
    for texts in long_work(data["recent_work"]):
        yield finding("warning", "long", *texts)
    for about, find in HINDRANCES.items():
        for texts in find(data["recent_work"]):
            yield finding("warning", about, *texts)
    if (waiting := waiting_answers(data["recent_work"])) is not None:
        yield finding("note", "waiting", *waiting)


# -- placement -------------------------------------------------------------------------------------------------------


def _placement(model: ClusterModel) -> Iterator[Finding]:
    """Report the moves of replicas, except for those that only wait for the end of an outage."""
    placement = model.data["placement"]
    if placement is None:
        if SYSTEM_SHARD not in model.unavailable:
            text = "replica placement is unknown: no leader of shard 0 responds"
            yield finding("warning", "placement", text, "wait a few seconds, then check which nodes of shard 0 are down")
        return

    if placement["standstill"] and placement["automatic"] and not model.without_quorum:
        yield finding("warning", "placement", f"automatic placement is paused: {placement['standstill']}")

    explained = model.unavailable | model.shards_on(model.full)
    shards = [each for each in placement["shards"] if each["state"] == "moving" or each["shard"] not in explained]
    of = {name: [each for each in shards if each["state"] == name] for name in ("blocked", "moving")}
    for each in of["blocked"][:MOVES_SHOWN_MAX]:
        text = f"shard {each['shard']} is blocked: {each['why']}"
        yield finding("warning", "placement", text, "start a node, undo a drain or decommission, or add one: moot node invite")
    for each in of["moving"][:MOVES_SHOWN_MAX]:
        yield finding("note", "move", _move(each))

    rest = [each for each in shards if each["state"] not in of] + [
        each for listed in of.values() for each in listed[MOVES_SHOWN_MAX:]
    ]
    for rows in _by_reason(rest):
        yield finding("note", "placement", _rest(rows), "moot shards why")
    if placement["remaining_ms"] is not None:
        yield finding("note", "move", f"about {duration(placement['remaining_ms'])} remaining at the current rate")


def _move(each: dict[str, Any]) -> str:
    facts = [f"for {duration(each['moving_ms'])}"] if each["moving_ms"] is not None else []
    facts += [f"{counted(each['lag_entries'], 'entry', 'entries')} behind"] if each["lag_entries"] else []
    return f"shard {each['shard']} is moving: {each['why']}" + (f" ({', '.join(facts)})" if facts else "")


def _by_reason(rows: list[dict[str, Any]]) -> list[list[dict[str, Any]]]:
    """Group shards by their reason, unless they are in different states or have too many reasons to list."""
    reasons = dict.fromkeys(row["why"] for row in rows)
    if len(reasons) > REASONS_SHOWN_MAX or len({row["state"] for row in rows}) > 1:
        return [rows]
    return [[row for row in rows if row["why"] == reason] for reason in reasons]


def _rest(rows: list[dict[str, Any]]) -> str:
    counts: dict[str, int] = {}
    for row in rows:
        counts[row["state"]] = counts.get(row["state"], 0) + 1
    states = ", ".join(f"{count} {name}" for name, count in counts.items())
    summary = f" {rows[0]['state']}" if len(counts) == 1 else f": {states}"
    first = f": {rows[0]['why']}" if len({row["why"] for row in rows}) == 1 else ""
    return f"{numbers([row['shard'] for row in rows])}{summary}{first}"
