"""The findings of `moot status` and the dashboard: problems and current work, the most urgent first, each with a next step.

A pure function of what `moot status --json` has collected. An error makes the cluster degraded. A warning becomes an error if
nobody does anything. A note tells what is in progress.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from cluster.ids import SYSTEM_SHARD
from cluster.overview import divergences
from cluster.overview.bottlenecks import failing_code, hoarding_clients, lost_packets, slow_disks, slow_workers
from cluster.overview.halts import frozen_warnings, remedy_of, text_of
from cluster.overview.releases import mixture, python_mixture
from cluster.overview.slowness import long_work, slow_answers, waiting_answers
from cluster.overview.words import counted, duration, numbers, size
from cluster.shardmap.hashing import covers_all

CLOCK_OFF_MS_MAX: Final = 500
"""If its clock is off by more, a leader keeps its timestamps near the median of its voters. From 2 s on it hands over."""
GOSSIP_OFF_MS_MAX: Final = 60_000
"""In a secure cluster, the gossip of a node whose clock is off by more is dropped, see `cluster.security.sealing`."""
DOCUMENTS_AHEAD_MS_MAX: Final = 2_000
"""Differences between clocks make documents be ahead by less than this."""
SLEWED: Final = 0.9
"""The speed of `cluster.shard.slewed_clock`."""
MEMORY_FREE_LOW: Final = 256 << 20
"""Bytes. With less free memory, the next snapshot or compaction may make the kernel kill the process."""
DAY_MS: Final = 86_400_000
EXPIRES_SOON_MS: Final = 14 * DAY_MS
MOVES_SHOWN_MAX: Final = 5
SLOW: Final = "slow"
"""What the finding is about that is no reason to stop a restart of all nodes: users cause it, and it may last for days."""
HINDRANCES: Final = {
    "slow_disk": slow_disks,
    "network": lost_packets,
    "code": failing_code,
    "workers": slow_workers,
    "clients": hoarding_clients,
}

Finding = dict[str, str]


def findings(data: dict[str, Any], now_ms: int) -> list[Finding]:
    """All findings. Each has: severity (error, warning or note), about, text, next. now_ms: Unix time."""
    found = [*_nodes(data), *_shards(data), *_peers(data), *_secrets(data), *_time(data), *_archive(data["archive"])]
    found += [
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
    """Whether some shard has fewer copies than are wanted, as far as that is known."""
    return data["copies"] is not None and data["copies"] < data["copies_wanted"]


# -- shards ----------------------------------------------------------------------------------------------------------


def _shards(data: dict[str, Any]) -> Iterator[Finding]:
    stopped = data["shards_without_quorum"]
    leaderless = [shard for shard in data["shards_leaderless"] if shard not in stopped]
    short = [shard for shard in data["shards_under_replicated"] if shard not in stopped]
    away = {row["node_id"] for row in data["nodes"] if row["state"] != "alive"}  # a recovery must account for every node
    if stopped:
        text = f"{numbers(stopped)}: no majority of the voters is alive, so nothing is taken there"
        missing = ",".join(sorted(away.union(data["voters_missing"])))
        recover = f"moot shards recover --lost {missing} --dry-run" if missing else "moot shards list"
        choices = f"start the nodes that are down, and nothing is lost; if they are gone for good: {recover}"
        yield _finding("error", "quorum", text, choices)
    if lost := ",".join(data["recovery_unfinished"]):
        text = f"the recovery without {lost} is not finished"
        missing = ",".join(sorted(away.union(data["recovery_unfinished"])))
        first = "" if missing == lost else "start the other nodes that are down; if they are gone too, "
        yield _finding("error", "quorum", text, f"{first}continue it: moot shards recover --lost {missing} --dry-run")
    if leaderless:
        yield _finding("error", "leader", f"{numbers(leaderless)}: no leader", _without_leader(data))
    if short:
        yield _finding("error", "replicas", f"{numbers(short)}: a replica is on a node that is not alive")
    elif not stopped and lacks_copies(data):
        copies, wanted = data["copies"], data["copies_wanted"]
        text = (
            f"there {'is' if copies == 1 else 'are'} only {counted(copies, 'copy', 'copies')} of some shards, and not {wanted}"
        )
        yield _finding("warning", "copies", text, "add nodes, and copies are made by themselves: moot node invite")
    for node, shards in sorted(data.get("reserves", {}).items()):
        text = f"{node} keeps a reserve of {numbers(shards)} from before a recovery"
        yield _finding(
            "warning", "reserves", text, f"keep the disk of {node}: it deletes each reserve once there are two copies"
        )
    lagging = {(row["shard"], row["node_id"]) for row in data["replicas_lagging"]}
    for row in data["halted"]:
        if (row["shard"], row["node_id"]) in lagging:
            continue  # its leader says more
        yield _finding("error", "halted", text_of(row), remedy_of(row))
    for told in frozen_warnings(data.get("frozen", ())):
        yield _finding("warning", "frozen", *told)


def _without_leader(data: dict[str, Any]) -> str:
    """The next step for shards that have a majority by the shard map. The map lacks a move that the lost leader had not
    reported yet. Only a recovery's survey of all replicas shows that, and it refuses if a majority is left.
    """
    down = ",".join(sorted(row["node_id"] for row in data["nodes"] if row["state"] != "alive"))
    if not down:
        return "an election takes seconds; then: moot nodes"
    return (
        "an election takes seconds; if none succeeds, start the nodes that are down, to which voters may have moved; "
        f"if they are gone for good: moot shards recover --lost {down} --dry-run"
    )


# -- replication -----------------------------------------------------------------------------------------------------


def _peers(data: dict[str, Any]) -> Iterator[Finding]:
    """Nodes that do not get what others send them."""
    for node in dict.fromkeys(row["node_id"] for row in data["replicas_lagging"]):
        rows = [row for row in data["replicas_lagging"] if row["node_id"] == node]
        leaders = ", ".join(sorted({row["leader"] for row in rows}))
        text = (
            f"{node} lacks entries of {numbers(sorted({row['shard'] for row in rows}))} and has taken none from {leaders} for "
            f"{duration(max(row['for_ms'] for row in rows))}"
        )
        yield _finding(
            "error", "lagging", text, f"see the logs of {node} and {leaders}; do their releases go together? moot nodes"
        )
    for row in data["peer_problems"]:
        text = f"{row['node_id']} and {row['peer']} do not understand each other: {row['why']}"
        yield _finding("error", "peers", text, "compare their releases (moot nodes) and their secrets (moot secrets status)")


def _secrets(data: dict[str, Any]) -> Iterator[Finding]:
    """Secrets that were replaced, and are not everywhere yet."""
    secrets = data["secrets"]
    if secrets is None:
        return
    old = "the stolen ones still count" if secrets["stolen_in_use"] else "the old ones still count"
    severity, maker = "error" if secrets["stolen_in_use"] else "warning", secrets["made_by"]
    if secrets["missing"]:
        text = f"no node that answers has the new secrets, which {maker} has made, so {old}"
        yield _finding(severity, "secrets", text, f"start {maker}; if it is lost or takes long: moot secrets rotate")
    elif secrets["nodes_lacking"]:
        text = f"{', '.join(secrets['nodes_lacking'])}: the new secrets are not there yet, and {old}"
        yield _finding("note", "secrets", text, "nodes get them within seconds; if not, their logs say why")
    away = [row["node_id"] for row in data["nodes"] if row["state"] != "alive"]
    if away and secrets["theft"]:
        text = f"{', '.join(away)}: if secrets were stolen while it was away, it would believe whoever has them"
        yield _finding(
            "note", "secrets", text, "first give it those of a node that runs, as its `secrets_file`: docs/security.md"
        )


def _exposures(exposures: list[dict[str, Any]]) -> Iterator[Finding]:
    """Spaces whose code keeps a privacy fault of the release that deployed it."""
    for space in dict.fromkeys(row["space"] for row in exposures):
        first, *more = [row["what"] for row in exposures if row["space"] == space]
        text = f"space {space} keeps privacy faults of an older release: {first}" + (f" (and {len(more)} more)" if more else "")
        yield _finding("warning", "privacy", text, f"deploy it again, even if it is unchanged: moot space deploy {space} PATH")


def _expiries(expiries: list[dict[str, Any]], now_ms: int) -> Iterator[Finding]:
    """Certificates that somebody must renew, and old files of clients."""
    for what in dict.fromkeys(row["what"] for row in expiries):
        rows = [row for row in expiries if row["what"] == what]
        left_ms = min(row["at_ms"] for row in rows) - now_ms
        if left_ms > EXPIRES_SOON_MS:
            continue
        left = counted(max(0, left_ms) // DAY_MS, "day")
        when = f"expires in {left}" if left_ms > 0 else "has expired"
        if what == "former_secrets":
            text = f"what clients have from before the secrets were replaced counts for {left} more"
            yield _finding("note", "expiry", text, "give them new files: moot token create --context")
        elif what == "client_certificate":
            nodes = ", ".join(row["node_id"] for row in rows if row["at_ms"] - now_ms <= EXPIRES_SOON_MS)
            text = f"{nodes}: the client_certificate {when}" + ("" if left_ms > 0 else ", so clients refuse the connection")
            next_step = "renew the file; nodes read it again within a minute"
            yield _finding("warning" if left_ms > 0 else "error", "expiry", text, next_step)
        else:
            text = f"the certificate of the authority behind {what.removeprefix('issuer:')} {when}; without it no new keys come"
            yield _finding("warning", "expiry", text, "give the new one: moot authority add --ca")


# -- the archive -----------------------------------------------------------------------------------------------------


def _archive(archive: dict[str, Any] | None) -> Iterator[Finding]:
    if archive is None:
        return
    for row in archive["nodes"]:
        if row["ended"]:
            text = f"{row['node_id']} archives nothing any more: {row['ended']}"
            yield _finding("warning", "archive", text, f"when that is done, start {row['node_id']} again")
    for why in dict.fromkeys(row["trouble"] for row in archive["nodes"] if row["trouble"] and not row["ended"]):
        nodes = ", ".join(row["node_id"] for row in archive["nodes"] if row["trouble"] == why)
        text = f"the archive takes nothing from {nodes}: {why}"
        yield _finding("warning", "archive", text, "see whether it can be reached and takes the node's keys; commands go on")
    yield from _incomplete_archive(archive["nodes"])
    if any(row["replaces"] for row in archive["nodes"]):
        text = "the archive's store replaces objects, so a copied data directory can destroy the archive"
        yield _finding("warning", "archive", text, "use a service that knows conditional writes (If-None-Match)")
    if any(row["keeps_versions"] for row in archive["nodes"]):
        text = "the archive's bucket keeps deleted objects as old versions, also those of erased documents"
        yield _finding("note", "archive", text, "give it a rule that deletes noncurrent versions after some days")
    if any(row["lacks_files"] for row in archive["nodes"]):
        yield _finding("note", "archive", "files of more than 256 KiB are still on their way to the archive")
    if awaited := max([row["files_to_fetch"] for row in archive["nodes"]], default=0):
        text = f"{counted(awaited, 'file')} of more than 256 KiB {'is' if awaited == 1 else 'are'} still only in the archive"
        yield _finding("note", "archive", text, "delete nothing there, also not what a lost cluster has left")
    if archive["nodes_without"]:
        text = f"{', '.join(archive['nodes_without'])}: no archive is set, so what is led there is not archived"
        yield _finding("warning", "archive", text, "set the same archive on all nodes")


def is_archive_complete(rows: list[dict[str, Any]], nodes_without: list[str]) -> bool:
    """Whether the archive lacks at most the newest commands. rows: of the nodes that have an archive."""
    return not (nodes_without or any(row["lacks_files"] for row in rows) or any(_incomplete_archive(rows)))


def _incomplete_archive(rows: list[dict[str, Any]]) -> Iterator[Finding]:
    """Why a restore would fail now. rows: of the nodes that have an archive."""
    cut, without_base, without_packs = (
        {shard for row in rows for shard in row[key]} for key in ("shards_cut", "shards_without_base", "shards_without_packs")
    )
    if len({row["archive_id"] for row in rows if row["archive_id"]}) > 1:
        text = "the nodes write to different archives, so none of them is complete"
        yield _finding("warning", "archive", text, "set the same archive on all nodes, and restart them")
    if without_packs:
        text = f"{numbers(sorted(without_packs))}: the archive lacks the packs of cold documents, and cannot be restored"
        remedy = (
            "move away the packs that `moot backup verify` calls damaged, "
            "then copy the cluster's folder cold/ from the previous archive without replacing objects"
        )
        yield _finding("warning", "archive", text, remedy)
    if cut:
        text = f"{numbers(sorted(cut))}: the log was cut, and the archive may lack a part, so some moments cannot be restored"
        remedy = "let the archive take objects again; a new base follows by itself. Then repeat recent erasures"
        yield _finding("warning", "archive", text, remedy)
    elif waiting := sorted(without_base - without_packs):
        text = f"{numbers(waiting)}: the archive is still to get a base, without which nothing can be restored"
        yield _finding("note", "archive", text)
    elif not without_packs and not _is_confirmed(rows):
        text = "the archive may be incomplete: some shard has no leader that has confirmed its part"
        yield _finding("note", "archive", text)


def _is_confirmed(rows: list[dict[str, Any]]) -> bool:
    """Whether leaders have confirmed the system shard and every key hash. Nodes before release 0.4 cannot, and are believed."""
    if any(not row["archive_id"] and not row["unidentified"] for row in rows):
        return True
    shards = [shard for row in rows for shard in row["restorable"]]
    owned = [(shard["hash_begin"], shard["hash_end"]) for shard in shards if shard["shard"] != SYSTEM_SHARD]
    return len(owned) < len(shards) and covers_all(owned)


def _held_alarms(data: dict[str, Any]) -> Iterator[Finding]:
    if data["alarms_held"]:
        text = "since the restore no alarm rings, and no ask is handed out"
        yield _finding("warning", "alarms", text, "see that everything is right, then: moot backup release")


# -- nodes -----------------------------------------------------------------------------------------------------------


def _nodes(data: dict[str, Any]) -> Iterator[Finding]:
    worked_on = (data["maintenance"] or {}).get("node_id")
    silent = set(data["unreachable"])
    hanging = {peer for told in data["recent_work"] for peer in told["peers_hanging"]}
    for row in data["nodes"]:
        name = row["node_id"]
        if row["state"] != "alive" or row["gateway_address"] in silent:
            silent.discard(row["gateway_address"])
            yield _unheard(row) if _is_unheard(row, data) else _away(row, worked_on == name, name in hanging)
            continue
        yield from _vitals(name, row)
        if abs(row["clock_ahead_ms"] or 0) > CLOCK_OFF_MS_MAX:
            yield _finding("warning", "clock", _clock(row), "set it (chrony, timedatectl); from 2 s on the node leads nothing")
    for address in sorted(silent):
        yield _finding("error", "node", f"{address} does not answer", "is it the right address? moot nodes lists them")


def _is_unheard(row: dict[str, Any], data: dict[str, Any]) -> bool:
    """Whether a node runs and looks dead, because the others drop its gossip. Its clock is known only while it is connected."""
    runs = row.get("process") in (None, "running")
    return runs and data["secrets"] is not None and abs(row["clock_ahead_ms"] or 0) > GOSSIP_OFF_MS_MAX


def _unheard(row: dict[str, Any]) -> Finding:
    taken_for = "stopped" if row["state"] == "left" else row["state"]
    text = f"{_clock(row)}, so they drop its gossip, and take it for {taken_for}"
    return _finding("error", "clock", text, "set it (chrony, timedatectl); the node need not be started again")


def _clock(row: dict[str, Any]) -> str:
    ahead_ms = row["clock_ahead_ms"]
    return f"{row['node_id']}: its clock is {duration(abs(ahead_ms))} {'ahead of' if ahead_ms > 0 else 'behind'} the others"


def _time(data: dict[str, Any]) -> Iterator[Finding]:
    """Clocks that were ahead are right again, and documents are not."""
    ahead_ms = data["documents_ahead_ms"]
    if ahead_ms > DOCUMENTS_AHEAD_MS_MAX:
        text = (
            f"the time of documents is {duration(ahead_ms)} ahead, as the clocks were before; "
            f"it passes more slowly, and is right in {duration(data['documents_right_in_ms'])}"
        )
        sooner = "to have it right sooner: moot shards time --speed 50"
        yield _finding("warning", "time", text, f"see that all nodes keep their clocks (chrony, timedatectl); {sooner}")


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
        text = f"{name} {what}: its process hangs; its machine takes what the others send, but nothing comes back"
        return _finding("error", "node", text, "see whether the process is stopped or its machine swaps; else start it again")
    for_good = f"if it is gone for good: moot node decommission {name}"
    return _finding("error", "node", f"{name} {what}", f"start it, or find out: moot nodes --why {name}; {for_good}")


def _files(name: str) -> Finding:
    text = f"{name} takes no new connections: it has too few open files left"
    return _finding("error", "files", text, "raise its limit: LimitNOFILE of systemd, ulimit -Hn")


def _vitals(name: str, row: dict[str, Any]) -> Iterator[Finding]:
    free, least = row["disk_free_bytes"], row["disk_free_bytes_min"]
    if free is not None and least is not None and free < 2 * least:
        if free < least:
            text = f"{name}: {size(free)} of disk left, it takes no commands below {size(least)}"
            yield _finding("error", "disk", text, f"make room there, or let it lead nothing: moot node drain {name}")
        else:
            text = f"{name}: {size(free)} of disk left; below {size(least)} it takes no commands"
            yield _finding("warning", "disk", text, "make room there")
    if row["files_short"]:
        yield _files(name)
    left = row["memory_free_bytes"]
    if left is not None and left < MEMORY_FREE_LOW:
        text = f"{name}: {size(left)} of memory left on its machine, {size(row['memory_bytes'])} are the node's"
        yield _finding("warning", "memory", text, "stop what else runs there, or lower cache_bytes_max")


def _maintenance(data: dict[str, Any], now_ms: int) -> Iterator[Finding]:
    worked_on = data["maintenance"]
    if worked_on is not None:
        name, left_ms = worked_on["node_id"], max(0, worked_on["until_ms"] - now_ms)
        text = f"{name} is under maintenance for {duration(left_ms)} more: it leads nothing, nothing is rebuilt for its sake"
        yield _finding("note", "maintenance", text, f"moot node maintenance {name} --end")


def _releases(data: dict[str, Any]) -> Iterator[Finding]:
    """The progress of an upgrade of Moot or of Python."""
    if text := mixture(row["version"] for row in data["nodes"]):
        yield _finding("note", "releases", text, "moot nodes")
    if text := python_mixture(row["python_version"] for row in data["nodes"]):
        yield _finding("note", "pythons", text, "moot nodes")


def _slowness(data: dict[str, Any]) -> Iterator[Finding]:
    """Whose work lets others wait, and what else does."""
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


# -- what moves ------------------------------------------------------------------------------------------------------


def _placement(data: dict[str, Any]) -> Iterator[Finding]:
    placement = data["placement"]
    if placement is None:
        text = "whether replicas are where they should be is not known: nobody who leads shard 0 answers"
        yield _finding("warning", "placement", text, "wait some seconds, then look which nodes of shard 0 are down")
        return
    if placement["standstill"] and placement["automatic"]:
        yield _finding("warning", "placement", f"nothing moves by itself: {placement['standstill']}")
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
        yield _finding("note", "move", f"about {duration(placement['remaining_ms'])} to go, at the pace so far")


def _move(each: dict[str, Any]) -> str:
    facts = [f"for {duration(each['moving_ms'])}"] if each["moving_ms"] is not None else []
    facts += [f"lacks {counted(each['lag_entries'], 'entry', 'entries')}"] if each["lag_entries"] else []
    return f"shard {each['shard']} moves: {each['why']}" + (f" ({', '.join(facts)})" if facts else "")


def _rest(rows: list[dict[str, Any]]) -> str:
    counts: dict[str, int] = {}
    for row in rows:
        counts[row["state"]] = counts.get(row["state"], 0) + 1
    told = next(iter(counts)) if len(counts) == 1 else ", ".join(f"{count} {name}" for name, count in counts.items())
    first = f": {rows[0]['why']}" if len({row["why"] for row in rows}) == 1 else ""
    return f"{numbers([row['shard'] for row in rows])} {told}{first}"
