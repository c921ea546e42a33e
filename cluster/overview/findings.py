"""The findings of `moot status` and the dashboard: problems and ongoing work, most urgent first, each with a next step.

The findings are a pure function of the data that `moot status --json` collects. An error marks the cluster as degraded, a
warning will become an error if it is ignored, and a note describes work in progress.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from cluster.ids import SYSTEM_SHARD
from cluster.overview import copies, divergences, lost_code
from cluster.overview.blocked_shards import blocked_remedies
from cluster.overview.bottlenecks import failing_code, hoarding_clients, lost_packets, slow_disks, slow_workers
from cluster.overview.halts import frozen_warnings, remedy_of, text_of
from cluster.overview.releases import mixture, python_mixture
from cluster.overview.retired_copies import retired_findings
from cluster.overview.runaway_documents import backoffs, message_loops
from cluster.overview.slowness import long_work, slow_answers, waiting_answers
from cluster.overview.words import counted, duration, moment, numbers, size
from cluster.shardmap.hashing import covers_all

CLOCK_OFF_MS_MAX: Final = 500
"""A leader with a larger clock offset keeps its timestamps near the median of its voters. At 2 s, it transfers leadership."""
GOSSIP_OFF_MS_MAX: Final = 60_000
"""A secure cluster drops the gossip of a node with a larger clock offset. See `cluster.security.sealing`."""
DOCUMENTS_AHEAD_MS_MAX: Final = 2_000
"""Normal clock skew puts document time ahead by less than this."""
SLEWED: Final = 0.9
"""The rate of `cluster.shard.slewed_clock`."""
MEMORY_FREE_LOW: Final = 256 << 20
"""With fewer bytes of free memory, the next snapshot or compaction may trigger the kernel's OOM killer."""
DAY_MS: Final = 86_400_000
EXPIRES_SOON_MS: Final = 14 * DAY_MS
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
    "clients": hoarding_clients,
}

Finding = dict[str, str]


def findings(data: dict[str, Any], now_ms: int) -> list[Finding]:
    """Return all findings, each with the keys severity (error, warning or note), about, text and next.

    `now_ms` is Unix time.
    """
    found = [*_nodes(data), *_shards(data), *_peers(data), *_secrets(data), *_time(data), *_archive(data["archive"])]
    found += [
        *_hosts(data),
        *_expiries(data["expiries"], now_ms),
        *[_finding("warning", "divergence", *each) for each in divergences.warnings(data.get("divergences", ()), now_ms)],
        *_exposures(data.get("exposures", [])),
        *_slowness(data),
        *_held_alarms(data),
        *_maintenance(data, now_ms),
        *_releases(data),
        *_placement(data),
    ]
    order = ("error", "warning", "note")
    return sorted(found, key=lambda each: order.index(each["severity"]))


def _finding(severity: str, about: str, text: str, next_step: str = "") -> Finding:
    return {"severity": severity, "about": about, "text": text, "next": next_step}


def lacks_copies(data: dict[str, Any]) -> bool:
    """Return whether any shard is known to have fewer complete copies than the replication factor."""
    return data["copies"] is not None and data["copies"] < data["copies_wanted"]


# -- shards ----------------------------------------------------------------------------------------------------------


def _shards(data: dict[str, Any]) -> Iterator[Finding]:
    stopped = data["shards_without_quorum"]
    blocked = dict(blocked_remedies(data))
    leaderless = [shard for shard in data["shards_leaderless"] if shard not in stopped and shard not in blocked]
    short = [shard for shard in data["shards_under_replicated"] if shard not in stopped]
    away = {row["node_id"] for row in data["nodes"] if row["state"] != "alive"}  # a recovery must account for every node
    # No recovery can finish if the system shard cannot record it.
    is_final = any((row["shard"], row.get("kind")) == (SYSTEM_SHARD, "only_copy") for row in data["halted"])
    restore = "the only copy of shard 0 is corrupt, which rules out a recovery: moot backup restore --help" if is_final else ""
    if stopped:
        text = f"{numbers(stopped)}: no majority of the voters is alive, so no commands are accepted"
        missing = ",".join(sorted(away.union(data["voters_missing"])))
        recover = f"moot shards recover --lost {missing} --dry-run" if missing else "moot shards list"
        choices = f"start the nodes that are down to avoid data loss; if they are permanently lost: {recover}"
        yield _finding("error", "quorum", text, restore or choices)
    if lost := ",".join(data["recovery_unfinished"]):
        text = f"the recovery without {lost} is not finished"
        missing = ",".join(sorted(away.union(data["recovery_unfinished"])))
        first = "" if missing == lost else "start the other nodes that are down; if they are lost too, "
        yield _finding(
            "error", "quorum", text, restore or f"{first}continue it: moot shards recover --lost {missing} --dry-run"
        )
    for shard, remedy in blocked.items():
        yield _finding("error", "leader", f"shard {shard} is blocked: no up-to-date voter is healthy", restore or remedy)
    if leaderless:
        yield _finding("error", "leader", f"{numbers(leaderless)}: no leader", restore or _without_leader(data, leaderless))
    if short:
        yield _finding("error", "replicas", f"{numbers(short)}: a replica is on a node that is not alive")
    elif not stopped and lacks_copies(data) and data["voters_alive"] < data["copies_wanted"]:
        count, wanted = data["voters_alive"], data["copies_wanted"]
        text = f"there {'is' if count == 1 else 'are'} only {counted(count, 'copy', 'copies')} of some shards, not {wanted}"
        yield _finding("warning", "copies", text, "add nodes, and Moot replicates to them automatically: moot node invite")
    for severity, text, remedy in retired_findings(data.get("retired_copies", ())):
        yield _finding(severity, "reserves", text, remedy)
    if kept := data.get("safety_copies"):
        text = f"safety copies from before a recovery remain on {counted(len(kept), 'node')}"
        remedy = "to free their disk space or remove erased data sooner, delete before-recovery/ in each data directory"
        yield _finding("note", "safety_copies", f"{text} until {moment(max(kept.values()))} UTC", remedy)
    for warning in copies.warnings(data):
        yield _finding("warning", *warning)
    for row in data.get("code_lost", ()):
        # Earlier code may be unused, and an error would block rolling restarts for as long as its source is not found.
        yield _finding("error" if row["current"] else "warning", "lost_code", lost_code.describe(row), lost_code.REMEDY)
    lagging = {(row["shard"], row["node_id"]) for row in data["replicas_lagging"]}
    for row in data["halted"]:
        if (row["shard"], row["node_id"]) in lagging:
            continue  # the leader's lag report is more informative
        remedy = restore if restore and row.get("kind") == "only_voter" else remedy_of(row)
        yield _finding("error", "halted", text_of(row), "" if row["shard"] in blocked else remedy)
    for told in frozen_warnings(data.get("frozen", ())):
        yield _finding("warning", "frozen", *told)


def _hosts(data: dict[str, Any]) -> Iterator[Finding]:
    """Report shards that the loss of one host would stop, although the hosts allow a better placement."""
    for row in data.get("failure_domains", ()):
        if shards := row["shards_misplaced"]:
            # An error would block a rolling upgrade, in which older nodes lack the default label and may not repair this.
            is_upgrading = len({node["version"] for node in data["nodes"]} - {None}) > 1
            text = f"{numbers(shards)} would not survive the loss of host {row['name']}, although there are enough hosts"
            remedy = "wait for the replicas to move (moot shards why), or move them yourself: moot shards move"
            yield _finding("warning" if is_upgrading else "error", "hosts", text, remedy)


def _without_leader(data: dict[str, Any], shards: list[int]) -> str:
    """Return the next step for leaderless shards that have a quorum according to the shard map.

    The map misses any move that the lost leader had not yet reported, and lists voters that have lost their logs. Only a
    recovery's survey of all replicas is conclusive, and the recovery is rejected if a quorum remains.
    """
    down = ",".join(sorted(row["node_id"] for row in data["nodes"] if row["state"] != "alive"))
    if lost_logs := {row["shard"] for row in data["halted"] if row.get("kind") == "lost"}.intersection(shards):
        first = "start the nodes that are down; if they are permanently lost" if down else "copy the data directories, then"
        option = f"--lost {down}" if down else f"--shard {min(lost_logs)}"
        return (
            f"an election takes seconds; if none succeeds, lost logs have left {numbers(sorted(lost_logs))} without a quorum: "
            f"{first}: moot shards recover {option} --dry-run"
        )
    if not down:
        return "an election takes seconds; then: moot nodes"
    return (
        "an election takes seconds; if none succeeds, start the nodes that are down, to which voters may have moved; "
        f"if they are permanently lost: moot shards recover --lost {down} --dry-run"
    )


# -- replication -----------------------------------------------------------------------------------------------------


def _peers(data: dict[str, Any]) -> Iterator[Finding]:
    """Report replicas that have stopped catching up, and nodes that cannot communicate."""
    for node in dict.fromkeys(row["node_id"] for row in data["replicas_lagging"]):
        rows = [row for row in data["replicas_lagging"] if row["node_id"] == node]
        leaders = ", ".join(sorted({row["leader"] for row in rows}))
        text = (
            f"{node} lags on {numbers(sorted({row['shard'] for row in rows}))} and has accepted no entries from {leaders} for "
            f"{duration(max(row['for_ms'] for row in rows))}"
        )
        yield _finding(
            "error",
            "lagging",
            text,
            f"check the logs of {node} and {leaders}, and that their releases are compatible: moot nodes",
        )
    for row in data["peer_problems"]:
        text = f"{row['node_id']} and {row['peer']} cannot communicate: {row['why']}"
        yield _finding("error", "peers", text, "compare their releases (moot nodes) and their secrets (moot secrets status)")


def _secrets(data: dict[str, Any]) -> Iterator[Finding]:
    """Report secret rotations that have not reached all nodes."""
    secrets = data["secrets"]
    if secrets is None:
        return
    old = "the stolen ones are still valid" if secrets["stolen_in_use"] else "the old ones are still valid"
    severity, maker = "error" if secrets["stolen_in_use"] else "warning", secrets["made_by"]
    if secrets["missing"]:
        text = f"no reachable node has the new secrets that {maker} generated, so {old}"
        yield _finding(severity, "secrets", text, f"start {maker}; if it is lost or slow to return: moot secrets rotate")
    elif secrets["nodes_lacking"]:
        text = f"{', '.join(secrets['nodes_lacking'])}: the new secrets have not arrived yet, and {old}"
        yield _finding("note", "secrets", text, "nodes normally receive them within seconds; otherwise, check their logs")
    away = [row["node_id"] for row in data["nodes"] if row["state"] != "alive"]
    if away and secrets["theft"]:
        text = f"{', '.join(away)}: if secrets were stolen while it was down, it still trusts the stolen ones"
        yield _finding(
            "note", "secrets", text, "before starting it, copy a running node's secrets to its `secrets_file`: docs/security.md"
        )


def _exposures(exposures: list[dict[str, Any]]) -> Iterator[Finding]:
    """Report spaces whose edition has a privacy bug that their code may trigger."""
    for space in dict.fromkeys(row["space"] for row in exposures):
        first, *more = [row["what"] for row in exposures if row["space"] == space]
        text = f"space {space} has privacy bugs from an older release: {first}" + (f" (and {len(more)} more)" if more else "")
        remedy = f"see what a newer edition changes: moot space check {space}; then pin that edition and deploy again"
        yield _finding("warning", "privacy", text, remedy)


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
            yield _finding("note", "expiry", text, "issue new credentials: moot token create --context")
        elif what == "client_certificate":
            nodes = ", ".join(row["node_id"] for row in rows if row["at_ms"] - now_ms <= EXPIRES_SOON_MS)
            text = f"{nodes}: the client_certificate {when}" + ("" if left_ms > 0 else ", so clients reject the connection")
            next_step = "renew the file; nodes reload it within a minute"
            yield _finding("warning" if left_ms > 0 else "error", "expiry", text, next_step)
        else:
            text = f"the CA certificate for {what.removeprefix('issuer:')} {when}; it is required to fetch new signing keys"
            yield _finding("warning", "expiry", text, "provide the new certificate: moot authority add --ca")


# -- the archive -----------------------------------------------------------------------------------------------------


def _archive(archive: dict[str, Any] | None) -> Iterator[Finding]:
    if archive is None:
        return
    for row in archive["nodes"]:
        if row["ended"]:
            text = f"{row['node_id']} has stopped archiving: {row['ended']}"
            yield _finding("warning", "archive", text, f"fix the cause, then restart {row['node_id']}")
    for why in dict.fromkeys(row["trouble"] for row in archive["nodes"] if row["trouble"] and not row["ended"]):
        nodes = ", ".join(row["node_id"] for row in archive["nodes"] if row["trouble"] == why)
        text = f"{nodes} cannot write to the archive: {why}"
        yield _finding(
            "warning", "archive", text, "check that it is reachable and accepts the node's credentials; commands are unaffected"
        )
    yield from _incomplete_archive(archive["nodes"])
    if any(row["replaces"] for row in archive["nodes"]):
        text = "the archive's store overwrites objects, so a copied data directory can destroy the archive"
        yield _finding("warning", "archive", text, "use a service that supports conditional writes (If-None-Match)")
    if any(row["keeps_versions"] for row in archive["nodes"]):
        text = "the archive's bucket keeps deleted objects as old versions, including those of erased documents"
        yield _finding("note", "archive", text, "add a lifecycle rule that deletes noncurrent versions after a few days")
    if any(row["lacks_files"] for row in archive["nodes"]):
        yield _finding("note", "archive", "files of more than 256 KiB are still being uploaded to the archive")
    if awaited := max([row["files_to_fetch"] for row in archive["nodes"]], default=0):
        text = f"{counted(awaited, 'file')} of more than 256 KiB {'is' if awaited == 1 else 'are'} still only in the archive"
        yield _finding("note", "archive", text, "do not delete anything from the archive, including a lost cluster's objects")
    if archive["nodes_without"]:
        text = f"{', '.join(archive['nodes_without'])}: no archive is configured, so shards led there are not archived"
        yield _finding("warning", "archive", text, "configure the same archive on all nodes")


def is_archive_complete(rows: list[dict[str, Any]], nodes_without: list[str]) -> bool:
    """Return whether the archive is missing at most the latest commands. `rows` covers the nodes that have an archive."""
    return not (nodes_without or any(row["lacks_files"] for row in rows) or any(_incomplete_archive(rows)))


def _incomplete_archive(rows: list[dict[str, Any]]) -> Iterator[Finding]:
    """Report the reasons why a restore would fail now. `rows` covers the nodes that have an archive."""
    cut, without_base, without_packs = (
        {shard for row in rows for shard in row[key]} for key in ("shards_cut", "shards_without_base", "shards_without_packs")
    )
    if len({row["archive_id"] for row in rows if row["archive_id"]}) > 1:
        text = "the nodes write to different archives, so none of them is complete"
        yield _finding("warning", "archive", text, "configure the same archive on all nodes, and restart them")
    if without_packs:
        text = f"{numbers(sorted(without_packs))}: the archive is missing packs of cold documents and cannot be restored"
        remedy = (
            "move away the packs that `moot backup verify` reports as damaged, "
            "then copy the cluster's cold/ directory from the previous archive without overwriting objects"
        )
        yield _finding("warning", "archive", text, remedy)
    if cut:
        text = f"{numbers(sorted(cut))}: the log was truncated and the archive may have a gap, which cannot be restored"
        remedy = "make the archive writable again; a new base follows automatically. Then repeat recent erasures"
        yield _finding("warning", "archive", text, remedy)
    elif waiting := sorted(without_base - without_packs):
        text = f"{numbers(waiting)}: the archive has no base yet, so nothing can be restored"
        yield _finding("note", "archive", text)
    elif not without_packs and not _is_confirmed(rows):
        text = "the archive may be incomplete: not every shard's leader has confirmed its part"
        yield _finding("note", "archive", text)


def _is_confirmed(rows: list[dict[str, Any]]) -> bool:
    """Return whether leaders have confirmed the archive of the system shard and of the whole hash space.

    Nodes before release 0.4 cannot confirm it, and are trusted.
    """
    if any(not row["archive_id"] and not row["unidentified"] for row in rows):
        return True
    shards = [shard for row in rows for shard in row["restorable"]]
    owned = [(shard["hash_begin"], shard["hash_end"]) for shard in shards if shard["shard"] != SYSTEM_SHARD]
    return len(owned) < len(shards) and covers_all(owned)


def _held_alarms(data: dict[str, Any]) -> Iterator[Finding]:
    if data["alarms_held"]:
        text = "alarms and asks have been held since the restore"
        yield _finding("warning", "alarms", text, "verify the restored data, then: moot backup release")


# -- nodes -----------------------------------------------------------------------------------------------------------


def _nodes(data: dict[str, Any]) -> Iterator[Finding]:
    silent = set(data["unreachable"])
    hanging = {peer for told in data["recent_work"] for peer in told["peers_hanging"]}
    for row in data["nodes"]:
        name = row["node_id"]
        if row["state"] != "alive" or row["gateway_address"] in silent:
            silent.discard(row["gateway_address"])
            yield (
                _unheard(row)
                if _is_unheard(row, data)
                else _away(row, _is_maintained(row, data["maintenance"] or {}), name in hanging)
            )
            continue
        yield from _vitals(name, row)
        if abs(row["clock_ahead_ms"] or 0) > CLOCK_OFF_MS_MAX:
            yield _finding("warning", "clock", _clock(row), "set it (chrony, timedatectl); at 2 s it gives up leadership")
    for address in sorted(silent):
        yield _finding("error", "node", f"{address} does not answer", "check the address against moot nodes")


def _is_maintained(row: dict[str, Any], maintenance: dict[str, Any]) -> bool:
    host = maintenance.get("host")
    return bool(row["labels"].get("host") == host if host else row["node_id"] == maintenance.get("node_id"))


def _is_unheard(row: dict[str, Any], data: dict[str, Any]) -> bool:
    """Return whether a running node appears dead because its clock skew makes the other nodes drop its gossip.

    Its clock offset is known only while it is connected.
    """
    runs = row.get("process") in (None, "running")
    return runs and data["secrets"] is not None and abs(row["clock_ahead_ms"] or 0) > GOSSIP_OFF_MS_MAX


def _unheard(row: dict[str, Any]) -> Finding:
    taken_for = "stopped" if row["state"] == "left" else row["state"]
    text = f"{_clock(row)}, so they drop its gossip and consider it {taken_for}"
    return _finding("error", "clock", text, "set it (chrony, timedatectl); the node does not need a restart")


def _clock(row: dict[str, Any]) -> str:
    ahead_ms = row["clock_ahead_ms"]
    return f"{row['node_id']}: its clock is {duration(abs(ahead_ms))} {'ahead of' if ahead_ms > 0 else 'behind'} the others"


def _time(data: dict[str, Any]) -> Iterator[Finding]:
    """Report document time that is still ahead after fast clocks were corrected."""
    ahead_ms = data["documents_ahead_ms"]
    if ahead_ms > DOCUMENTS_AHEAD_MS_MAX:
        text = (
            f"document time is {duration(ahead_ms)} ahead because the clocks were ahead earlier; "
            f"it is being slewed and will be correct in {duration(data['documents_right_in_ms'])}"
        )
        sooner = "to correct it sooner: moot shards time --speed 50"
        yield _finding("warning", "time", text, f"synchronize the clocks of all nodes (chrony, timedatectl); {sooner}")


def _away(row: dict[str, Any], worked_on: bool, hangs: bool) -> Finding:
    name, process = row["node_id"], row.get("process")
    if row["state"] == "alive" and row["files_short"]:
        return _files(name)
    what = {"alive": "does not answer", "left": "was stopped"}.get(row["state"], f"is {row['state']}")
    if worked_on:
        return _finding("error", "node", f"{name} {what}, under maintenance", "start it again")
    if process is not None and process != "running":
        return _finding("error", "node", f"{name} {what}: its process is {process}", f"moot restart {name}")
    if hangs:
        text = f"{name} {what}: its process hangs; its machine acknowledges packets, but the node sends no replies"
        return _finding("error", "node", text, "check whether the process is suspended or swapping; otherwise restart it")
    for_good = f"if it is permanently lost: moot node decommission {name}"
    return _finding("error", "node", f"{name} {what}", f"start it, or investigate: moot nodes --why {name}; {for_good}")


def _files(name: str) -> Finding:
    text = f"{name} rejects new connections: it is running out of file descriptors"
    return _finding("error", "files", text, "raise its limit: LimitNOFILE of systemd, ulimit -Hn")


def _vitals(name: str, row: dict[str, Any]) -> Iterator[Finding]:
    free, least = row["disk_free_bytes"], row["disk_free_bytes_min"]
    if free is not None and least is not None and free < 2 * least:
        if free < least:
            text = f"{name}: {size(free)} of disk left; it rejects commands below {size(least)}"
            yield _finding("error", "disk", text, f"free up disk space, or move its leaders away: moot node drain {name}")
        else:
            text = f"{name}: {size(free)} of disk left; below {size(least)} it rejects commands"
            yield _finding("warning", "disk", text, "free up disk space")
    if row["files_short"]:
        yield _files(name)
    left = row["memory_free_bytes"]
    if left is not None and left < MEMORY_FREE_LOW:
        text = f"{name}: {size(left)} of memory left on its machine; the node uses {size(row['memory_bytes'])}"
        yield _finding("warning", "memory", text, "stop other processes on that machine, or lower cache_bytes_max")


def _maintenance(data: dict[str, Any], now_ms: int) -> Iterator[Finding]:
    worked_on = data["maintenance"]
    if worked_on is not None:
        host, left_ms = worked_on.get("host"), max(0, worked_on["until_ms"] - now_ms)
        name = f"host {host}" if host else worked_on["node_id"]
        argument = f"--host {host}" if host else name
        text = f"{name} is under maintenance for {duration(left_ms)} more: it leads no shards and its replicas stay in place"
        yield _finding("note", "maintenance", text, f"moot node maintenance {argument} --end")


def _releases(data: dict[str, Any]) -> Iterator[Finding]:
    """Report the progress of a rolling upgrade of Moot or Python."""
    if text := mixture(row["version"] for row in data["nodes"]):
        yield _finding("note", "releases", text, "moot nodes")
    if text := python_mixture(row["python_version"] for row in data["nodes"]):
        yield _finding("note", "pythons", text, "moot nodes")


def _slowness(data: dict[str, Any]) -> Iterator[Finding]:
    """Report high latency and its causes."""
    slow = slow_answers(data["recent_work"])
    if slow is not None:
        yield _finding("error", SLOW, *slow)
    for told in long_work(data["recent_work"]):
        yield _finding("warning", "long", *told)
    for about, find in HINDRANCES.items():
        for told in find(data["recent_work"]):
            yield _finding("warning", about, *told)
    if (waiting := waiting_answers(data["recent_work"])) is not None:
        yield _finding("note", "waiting", *waiting)


# -- placement -------------------------------------------------------------------------------------------------------


def _placement(data: dict[str, Any]) -> Iterator[Finding]:
    placement = data["placement"]
    if placement is None:
        text = "replica placement is unknown: no leader of shard 0 responds"
        yield _finding("warning", "placement", text, "wait a few seconds, then check which nodes of shard 0 are down")
        return
    if placement["standstill"] and placement["automatic"]:
        yield _finding("warning", "placement", f"automatic placement is paused: {placement['standstill']}")
    of = {name: [each for each in placement["shards"] if each["state"] == name] for name in ("blocked", "moving")}
    for each in of["blocked"][:MOVES_SHOWN_MAX]:
        text = f"shard {each['shard']} is blocked: {each['why']}"
        yield _finding("warning", "placement", text, "start a node, undo a drain or decommission, or add one: moot node invite")
    for each in of["moving"][:MOVES_SHOWN_MAX]:
        yield _finding("note", "move", _move(each))
    rest = [each for each in placement["shards"] if each["state"] not in of] + [
        each for listed in of.values() for each in listed[MOVES_SHOWN_MAX:]
    ]
    if rest:
        yield _finding("note", "placement", _rest(rest), "moot shards why")
    if placement["remaining_ms"] is not None:
        yield _finding("note", "move", f"about {duration(placement['remaining_ms'])} remaining at the current rate")


def _move(each: dict[str, Any]) -> str:
    facts = [f"for {duration(each['moving_ms'])}"] if each["moving_ms"] is not None else []
    facts += [f"{counted(each['lag_entries'], 'entry', 'entries')} behind"] if each["lag_entries"] else []
    return f"shard {each['shard']} is moving: {each['why']}" + (f" ({', '.join(facts)})" if facts else "")


def _rest(rows: list[dict[str, Any]]) -> str:
    counts: dict[str, int] = {}
    for row in rows:
        counts[row["state"]] = counts.get(row["state"], 0) + 1
    states = ", ".join(f"{count} {name}" for name, count in counts.items())
    told = f" {rows[0]['state']}" if len(counts) == 1 else f": {states}"
    first = f": {rows[0]['why']}" if len({row["why"] for row in rows}) == 1 else ""
    return f"{numbers([row['shard'] for row in rows])}{told}{first}"
