"""Compares the claims of `moot status` with what the simulated cluster really does."""

from __future__ import annotations

from collections.abc import Collection, Set
from typing import Any, Final

from chaos.checkers.violation import Violation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId

Status = dict[str, Any]
CHECKER: Final = "diagnoses"
_EXPLAINED_BY_A_FULL_DISK: Final = frozenset({"lagging", "copies", "incomplete", "halted", "replay"})


def check_findings(status: Status, lost: Set[NodeId], full: Set[NodeId]) -> None:
    """Fail unless the findings begin with a real cause, name each cause, and blame nothing else."""
    found = status["findings"]
    causes = [each for each in found if each["severity"] == "error" and not each["consequence"]]
    topics = {each["about"] for each in causes}
    _require(
        topics == {about for about, nodes in (("node", lost), ("disk", full)) if nodes},
        f"the reported causes are {topics}",
        status,
    )
    _require(
        status["healthy"] == (not causes) and found[: len(causes[:1])] == causes[:1],
        "a symptom is listed before its cause",
        status,
    )
    for node in sorted(lost | full):
        _require(sum(node in each["text"] for each in causes) == 1, f"{node} is not named exactly once", status)
    if full:
        _require(
            _EXPLAINED_BY_A_FULL_DISK.isdisjoint(each["about"] for each in found),
            "a full disk causes additional findings",
            status,
        )


def check_stopped(status: Status, claimed: Collection[int], stopped: Set[ShardId], when: str, *, exact: bool) -> None:
    """Fail unless `claimed` has the data shards that rejected commands.

    exact: whether it may have no others. A full disk still accepts a few entries, on which nobody should rely.
    """
    data_shards = set(claimed) - {SYSTEM_SHARD}
    what = f"{when}, shards {sorted(stopped)} reject commands, not {sorted(data_shards)}"
    _require(stopped == data_shards if exact else stopped <= data_shards, what, status)


def check_domain_loss(status: Status, domain: str, stopped: Set[ShardId], *, exact: bool) -> None:
    """Fail unless the table has predicted the loss of a region, zone or host."""
    rows = [row for row in status["failure_domains"] if row["name"] == domain]
    _require(bool(rows), f"the failure table has no row for {domain}", status)
    for row in rows:
        check_stopped(status, row["shards_stopped"], stopped, f"without {domain}", exact=exact)
        _require(
            not (stopped and row["may_be_lost"]),
            f"the failure table gives the wrong impact for {domain}: {row['impact']}",
            status,
        )


def check_machine_loss(status: Status, machine: str, size: int, stopped: Set[ShardId], *, exact: bool) -> None:
    """Fail unless the table and the headline have predicted the loss of a machine with `size` nodes."""
    check_domain_loss(status, machine, stopped, exact=exact)
    if stopped and status["failures_tolerated"]:
        is_excepted = size > status["failures_tolerated"] and machine in status["tolerance"]
        _require(is_excepted, f"the cluster does not survive the loss of {machine}", status)


def check_replay(status: Status, replaying: Set[ShardId]) -> None:
    """Fail unless a status shows the leaders that were replaying throughout its call. One that waits for code is halted."""
    shown = {row["shard"] for row in (*status["replicas_replaying"], *status["halted"])} & set(status["shards_unavailable"])
    is_reported = not status["healthy"] and any(each["about"] in ("replay", "halted") for each in status["findings"])
    _require(not replaying or (replaying <= shown and is_reported), f"shards {sorted(replaying)} are replaying", status)


def _require(holds: bool, truth: str, status: Status) -> None:
    if not holds:
        findings = "; ".join(each["text"] for each in status["findings"])
        raise Violation(CHECKER, f"{truth}, but `moot status` reports: {status['state']}, {status['tolerance']}; {findings}")
