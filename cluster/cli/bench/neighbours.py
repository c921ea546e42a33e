"""Prints the results of `moot bench runaways --workload`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from cluster.cli.output import out, say, table
from cluster.foundation.humanize import counted

HEAVY_COLUMNS: Final = {
    "p99_alone_ms": ">p99 alone",
    "p99_same_shard_ms": ">same shard",
    "p99_other_shard_ms": ">other shard",
    "longest_turn_ms": ">longest turn",
    "idle_duration_ms": ">duration",
}
UPGRADE_COLUMNS: Final = {"idle_upgrades_per_s": ">upgrades/s alone", "loaded_upgrades_per_s": ">beside the neighbours"}
ORDINARY_COLUMNS: Final = {"acked_per_s": ">acked/s", "nodes_cpu_us": ">nodes' CPU us/msg"}


def show_neighbours(found: dict[str, Any]) -> None:
    """Print the tables of the heavy workloads, the rate of background upgrades, and ordinary throughput."""
    if found["workloads"]:
        _show_rows(found["workloads"], "workload", HEAVY_COLUMNS)
        say(
            "Times are in ms. The longest turn is CPU time, and the duration is that of one operation on an idle node.\n", "dim"
        )
    if upgrades := [row for row in found["workloads"] if UPGRADE_COLUMNS.keys() <= row["on"].keys()]:
        _show_rows(upgrades, "workload", UPGRADE_COLUMNS)
    if found["ordinary"]:
        _show_rows(found["ordinary"], "in_flight", ORDINARY_COLUMNS)
    runs = f"medians of {found['repeat']} x {found['seconds']:g} s"
    say(f"{counted(found['nodes'], 'node')}, {runs}, {counted(found['cores'], 'core')} {found['machine']}", "dim")


def _show_rows(rows: list[dict[str, Any]], label: str, columns: Mapping[str, str]) -> None:
    grid = table(label.replace("_", " "), "preemption", *columns.values())
    for row in rows:
        grid.add(str(row[label]), "on", *(f"{row['on'][key]:,.1f}" for key in columns))
        if "off" in row:
            grid.add("", "off", *(f"{row['off'][key]:,.1f}" for key in columns))
            grid.add("", "on/off", *(f"{row['ratio'][key]:.2f}" for key in columns))
    out.print(grid)
