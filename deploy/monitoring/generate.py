"""Generates the Prometheus alert rules and the Grafana dashboard:

    python deploy/monitoring/generate.py

It fails if they refer to a metric that nodes do not export. The runbook for each alert is in docs/operations.md.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import yaml

from cluster.node.labelled_metrics import LABELLED
from cluster.node.metrics import HISTOGRAMS
from cluster.node.node_metrics import COUNTERS, GAUGES

HERE: Final = Path(__file__).resolve().parent
METRICS: Final = {
    *GAUGES,
    *COUNTERS,
    *LABELLED,
    *(f"{name}_{part}" for name in HISTOGRAMS for part in ("bucket", "count", "sum")),
}
RUNBOOK: Final = "docs/operations.md#alerts"
HEAD: Final = "# Written by deploy/monitoring/generate.py. What to do about each alert: docs/operations.md#alerts\n"
SOURCE: Final = {"type": "prometheus", "uid": "$source"}
WIDTH_OF_TEXT: Final = 120
DAY_S: Final = 86_400
CERTIFICATES: Final = 'moot_expiry_timestamp_seconds{what!="former_secrets"}'
RESENT: Final = "rate(moot_peer_packets_resent_total[5m]) / rate(moot_peer_packets_total[5m])"
P99: Final = "histogram_quantile(0.99, sum by (job, instance, le) (rate(moot_call_seconds_bucket[5m])))"


@dataclass(frozen=True, slots=True)
class Alert:
    """A Prometheus alert rule.

    name: the alert's name, without the prefix `Moot`.
    when: the expression that must hold for `minutes` before the alert fires.
    text: the alert's summary.
    """

    name: str
    severity: str
    when: str
    minutes: int
    text: str


ALERTS: Final = (
    Alert("NotScraped", "critical", 'up{job="moot"} == 0', 1, "{{ $labels.instance }} gives no metrics"),
    Alert(
        "NodeDown",
        "warning",
        "max by (job) (moot_nodes_known - moot_nodes_alive) > 0",
        1,
        "nodes that are not alive: {{ $value }}",
    ),
    Alert(
        "NoFailureTolerated",
        "critical",
        "min by (job) (moot_failures_tolerated) == 0 and max by (job) (moot_nodes_known) > 2",
        1,
        "the next failure of a node stops a shard",
    ),
    Alert(
        "ShardWithoutLeader",
        "critical",
        "max by (job) (moot_shards_leaderless) > 0",
        1,
        "shards that take no commands: {{ $value }}",
    ),
    Alert(
        "ShardHalted",
        "critical",
        "moot_shards_halted > 0",
        1,
        "replicas on {{ $labels.instance }} that do not apply: {{ $value }}",
    ),
    Alert(
        "ReplicaBehind",
        "warning",
        "max by (job, shard) (moot_shard_lag_entries) > 10000",
        5,
        "entries that a replica of shard {{ $labels.shard }} lacks: {{ $value }}",
    ),
    Alert(
        "AnswersSlow",
        "warning",
        f"{P99} > 0.5",
        5,
        "1 % of the clients of {{ $labels.instance }} wait {{ $value }} s or longer",
    ),
    Alert(
        "DiskSlow",
        "warning",
        "moot_fsync_seconds > 0.1",
        5,
        "a sync of the disk of {{ $labels.instance }} takes {{ $value }} s",
    ),
    Alert(
        "PacketsLost",
        "warning",
        # All packets to a dead node are lost, which MootNodeDown already reports.
        f"{RESENT} > 0.03 and moot_peer_silence_seconds < 10",
        5,
        "{{ $labels.instance }} sends {{ $value | humanizePercentage }} of its packets to {{ $labels.peer }} again",
    ),
    Alert(
        "NodeStandsStill",
        "warning",
        "increase(moot_event_loop_stalls_total[10m]) > 3",
        0,
        "{{ $labels.instance }} stood still again and again",
    ),
    Alert(
        "DiskFull",
        "critical",
        "moot_disk_free_bytes < 2 * moot_disk_free_bytes_min",
        1,
        "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left, and will refuse commands",
    ),
    Alert(
        "MemoryLow",
        "warning",
        f"moot_memory_free_bytes < {256 << 20}",
        5,
        "the machine of {{ $labels.instance }} has {{ $value | humanize1024 }}B of memory left",
    ),
    Alert(
        "ClockWrong",
        "warning",
        # Take the minimum over observers, because a node with a skewed clock sees all other clocks as skewed.
        "min by (job, peer) (abs(moot_peer_clock_ahead_seconds)) > 0.5 and on (job) max by (job) (moot_nodes_known) > 2",
        2,
        "the clock of {{ $labels.peer }} is {{ $value }} s off",
    ),
    Alert(
        "CodeFails",
        "warning",
        "max by (job, space) (increase(moot_space_failures_total[10m])) > 0",
        0,
        "the code of the space {{ $labels.space }} fails",
    ),
    Alert(
        "FlowWaits",
        "warning",
        # A failing flow segment is retried at least once an hour.
        "max by (job, space) (increase(moot_space_flow_failures_total[70m])) > 0",
        0,
        "a flow of the space {{ $labels.space }} does not go on, because its code fails",
    ),
    Alert(
        "WorkersBehind",
        "warning",
        "max by (job, space) (moot_space_workers_behind_seconds) > 300",
        0,
        "the workers of the space {{ $labels.space }} have not kept up for {{ $value | humanizeDuration }}",
    ),
    Alert(
        "ClientHoards",
        "warning",
        "moot_client_streams_used_ratio > 0.5",
        5,
        "a user has {{ $value | humanizePercentage }} of the streams that it may open at {{ $labels.instance }}",
    ),
    Alert(
        "SpaceExhausted", "warning", "max by (job) (moot_spaces_exhausted) > 0", 1, "spaces that take no writes: {{ $value }}"
    ),
    Alert(
        "ArchiveBehind",
        "warning",
        "max by (job) (moot_archive_lag_seconds) > 60",
        1,
        "if the cluster is lost now, so are the last {{ $value }} s",
    ),
    Alert(
        "CertificateExpires",
        "warning",
        f"{CERTIFICATES} - time() < {14 * DAY_S}",
        0,
        "{{ $labels.what }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}",
    ),
)


@dataclass(frozen=True, slots=True)
class Panel:
    """A time series panel of the Grafana dashboard.

    lines: the expression for each legend. Each `%` in an expression is replaced by the label selector of the cluster.
    empty: the text shown when there is no data.
    """

    title: str
    unit: str
    lines: Mapping[str, str]
    empty: str = "No data"


PANELS: Final = {
    "What is wrong": (
        Panel("Failures that are tolerated", "short", {"nodes": "min(moot_failures_tolerated%)"}),
        Panel("Nodes that are not alive", "short", {"nodes": "max(moot_nodes_known% - moot_nodes_alive%)"}),
        Panel("Shards without a leader", "short", {"shards": "max(moot_shards_leaderless%)"}),
        Panel("Replicas that do not apply", "short", {"{{instance}}": "moot_shards_halted%"}),
    ),
    "How clients fare": (
        Panel("Calls per second", "ops", {"{{instance}}": "sum by (instance) (rate(moot_call_seconds_count%[1m]))"}),
        Panel(
            "How long they wait",
            "s",
            {
                f"{part:.0%}": f"histogram_quantile({part}, sum by (le) (rate(moot_call_seconds_bucket%[1m])))"
                for part in (0.5, 0.99)
            },
        ),
        Panel("Refused: no leader, quorum or room", "ops", {"{{instance}}": "rate(moot_calls_refused_total%[1m])"}),
        Panel("Failures of code", "ops", {"{{space}}": "max by (space) (rate(moot_space_failures_total%[5m]))"}),
    ),
    "What is busy": (
        Panel("Spaces", "ops", {"{{space}}": "topk(10, sum by (space) (rate(moot_space_steps_total%[1m])))"}),
        Panel("Shards", "ops", {"{{shard}}": "topk(10, max by (shard) (rate(moot_shard_commands_total%[1m])))"}),
        Panel("How late timers ring", "s", {"{{instance}}": "moot_event_loop_lag_seconds%"}),
        Panel("A sync of the disk", "s", {"{{instance}}": "moot_fsync_seconds%"}),
    ),
    "What else lets clients wait": (
        Panel(
            "Packets that are sent again",
            "percentunit",
            {"{{instance}} to {{peer}}": "rate(moot_peer_packets_resent_total%[1m]) / rate(moot_peer_packets_total%[1m])"},
        ),
        Panel("Workers are behind for", "s", {"{{space}}": "max by (space) (moot_space_workers_behind_seconds%)"}),
        Panel("Streams of one user, of its bound", "percentunit", {"{{instance}}": "moot_client_streams_used_ratio%"}),
        Panel("Standstills of the process", "ops", {"{{instance}}": "rate(moot_event_loop_stalls_total%[1m])"}),
    ),
    "Nodes": (
        Panel("Disk left", "bytes", {"{{instance}}": "moot_disk_free_bytes%"}),
        Panel("Memory of the process", "bytes", {"{{instance}}": "moot_memory_bytes%"}),
        Panel("Entries that replicas lack", "short", {"{{shard}}": "topk(10, max by (shard) (moot_shard_lag_entries%))"}),
        Panel("Clocks", "s", {"{{peer}}, seen by {{instance}}": "moot_peer_clock_ahead_seconds%"}),
        Panel("Silence", "s", {"{{peer}}, seen by {{instance}}": "moot_peer_silence_seconds%"}),
        Panel("Clients", "short", {"{{instance}}": "moot_client_streams%"}),
        Panel("The archive lacks", "s", {"{{instance}}": "moot_archive_lag_seconds%"}, "No archive is set"),
        Panel(
            "Certificates expire in",
            "s",
            {"{{what}}, {{instance}}": "moot_expiry_timestamp_seconds% - time()"},
            "Nothing expires",
        ),
    ),
}
WIDTH: Final = 24
"""The width of a row in Grafana's grid."""
HEIGHT: Final = 7
IN_A_ROW: Final = 4


def rules() -> str:
    """Return the contents of alerts.yaml."""
    listed = []
    for alert in ALERTS:
        rule: dict[str, Any] = {"alert": f"Moot{alert.name}", "expr": alert.when}
        if alert.minutes:
            rule["for"] = f"{alert.minutes}m"
        rule["labels"] = {"severity": alert.severity}
        rule["annotations"] = {"summary": alert.text, "runbook": RUNBOOK}
        listed.append(rule)
    return HEAD + yaml.safe_dump({"groups": [{"name": "moot", "rules": listed}]}, sort_keys=False, width=WIDTH_OF_TEXT)


def dashboard() -> str:
    """Return the contents of dashboard.json."""
    panels: list[dict[str, Any]] = []
    top = 0
    for row, listed in PANELS.items():
        panels.append({"type": "row", "title": row, "gridPos": {"x": 0, "y": top, "w": WIDTH, "h": 1}})
        top += 1
        for place, panel in enumerate(listed):
            width = WIDTH // IN_A_ROW
            position = {"x": place % IN_A_ROW * width, "y": top + place // IN_A_ROW * HEIGHT, "w": width, "h": HEIGHT}
            panels.append(_panel(panel, position))
        top += -(-len(listed) // IN_A_ROW) * HEIGHT
    source = {"name": "source", "label": "Prometheus", "type": "datasource", "query": "prometheus"}
    job = {
        "name": "job",
        "label": "Cluster",
        "type": "query",
        "datasource": SOURCE,
        "query": "label_values(moot_nodes_known, job)",
        "refresh": 1,
    }
    made = {
        "title": "Moot",
        "uid": "moot",
        "schemaVersion": 39,
        "refresh": "10s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [source, job]},
        "panels": [{"id": number, **panel} for number, panel in enumerate(panels, 1)],
    }
    return json.dumps(made, indent=2) + "\n"


def _panel(panel: Panel, position: dict[str, int]) -> dict[str, Any]:
    return {
        "type": "timeseries",
        "title": panel.title,
        "datasource": SOURCE,
        "gridPos": position,
        "fieldConfig": {"defaults": {"unit": panel.unit, "noValue": panel.empty, "min": None if panel.unit == "s" else 0}},
        "targets": [
            {"refId": chr(ord("A") + place), "legendFormat": legend, "expr": expression.replace("%", '{job=~"$job"}')}
            for place, (legend, expression) in enumerate(panel.lines.items())
        ],
    }


def unknown_names(text: str) -> set[str]:
    """Return the metric names in `text` that nodes do not export."""
    return set(re.findall(r"\bmoot_\w+", text)) - METRICS


FILES: Final = {"alerts.yaml": rules, "dashboard.json": dashboard}

if __name__ == "__main__":
    for name, write in FILES.items():
        made = write()
        if unknown := unknown_names(made):
            raise SystemExit(f"no node has {', '.join(sorted(unknown))}")
        (HERE / name).write_text(made)
