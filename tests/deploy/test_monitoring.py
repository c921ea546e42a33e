"""Tests that the alert rules and dashboard are current, work with a real cluster's metrics, and are documented."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from deploy.monitoring.generate import ALERTS, FILES, HERE, unknown_names

HEALTHY = Path(__file__).with_name("healthy.prom")
"""What a node of a healthy cluster with three nodes told while clients used it."""
NODES = ("n1", "n2", "n3")
MINUTES = 30
RISES = f"0+60x{MINUTES}"
WRONG = {
    "NotScraped": {"up": 0},
    "NodeDown": {"moot_nodes_alive": 2},
    "NoFailureTolerated": {"moot_failures_tolerated": 0},
    "ShardWithoutLeader": {"moot_shards_leaderless": 1},
    "ShardHalted": {"moot_shards_halted": 1},
    "ReplicaBehind": {'moot_shard_lag_entries{shard="0"}': 20_000},
    "AnswersSlow": {f'moot_call_seconds_bucket{{le="{le}"}}': RISES for le in ("1.024", "2.048", "+Inf")},
    "DiskSlow": {"moot_fsync_seconds": 0.3},
    "PacketsLost": {
        'moot_peer_packets_total{peer="n2"}': f"0+600x{MINUTES}",
        'moot_peer_packets_resent_total{peer="n2"}': RISES,
    },
    "NodeStandsStill": {"moot_event_loop_stalls_total": RISES},
    "DiskFull": {"moot_disk_free_bytes": 100e6},
    "MemoryLow": {"moot_memory_free_bytes": 100e6},
    "ClockWrong": {'moot_peer_clock_ahead_seconds{peer="n2"}': -2},
    "CodeFails": {'moot_space_failures_total{space="counter"}': RISES},
    "FailedCommandsWait": {'moot_space_has_failed_commands{space="counter"}': "1x19 0 1x10"},  # an election at the check
    "FlowWaits": {'moot_space_flow_failures_total{space="counter"}': RISES},
    "WorkersBehind": {'moot_space_workers_behind_seconds{space="counter"}': 600},
    "ClientHoards": {"moot_client_streams_used_ratio": 0.9},
    "SpaceExhausted": {"moot_spaces_exhausted": 1},
    "ArchiveBehind": {"moot_archive_lag_seconds": 300},
    "ArchiveCannotDelete": {"moot_archive_deletion_failing": 1},
    "CertificateExpires": {'moot_expiry_timestamp_seconds{what="client_certificate"}': 7 * 86_400},
}
"""For each alert, what the nodes tell when it should fire, and not before."""


def recorded():
    """The series of the healthy cluster, with their values."""
    series = {"up": 1}
    for family in text_string_to_metric_families(HEALTHY.read_text()):
        for sample in family.samples:
            labels = ",".join(f'{name}="{value}"' for name, value in sample.labels.items())
            series[f"{sample.name}{{{labels}}}" if labels else sample.name] = sample.value
    return series


def case(wrong, *fire):
    """A test for promtool: these alerts fire, and no others. wrong: the series that are not as in the healthy cluster."""
    told = []
    for name, value in (recorded() | wrong).items():
        metric, _, labels = name.partition("{")
        values = value if isinstance(value, str) else f"{value}x{MINUTES}"
        told += [{"series": f'{metric}{{job="moot",instance="{node}",{labels or "}"}', "values": values} for node in NODES]
    expected = [{"labels": f'{{alertname="Moot{name}"}}', "value": 1} for name in fire]
    firing = {"expr": 'group by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "20m", "exp_samples": expected}
    return {"name": ", ".join(fire) or "healthy", "interval": "1m", "input_series": told, "promql_expr_test": [firing]}


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed: it comes with Prometheus")
def test_each_alert_fires_when_it_should_and_none_for_a_healthy_cluster(tmp_path):
    assert WRONG.keys() == {alert.name for alert in ALERTS}
    tests = [case({}), *[case(wrong, name) for name, wrong in WRONG.items()]]
    written = tmp_path / "tests.yaml"  # JSON is YAML, too
    written.write_text(json.dumps({"rule_files": [str(HERE / "alerts.yaml")], "evaluation_interval": "1m", "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", written], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_files_are_up_to_date():
    for name, write in FILES.items():
        assert (HERE / name).read_text() == write(), "write them anew: python deploy/monitoring/generate.py"


def test_a_metric_that_no_node_has_is_noticed():
    assert unknown_names("rate(moot_call_seconds_count[1m]) + moot_nodes_alive + moot_gone_total") == {"moot_gone_total"}
    for write in FILES.values():
        assert unknown_names(write()) == set()


def test_the_manual_says_what_to_do_about_each_alert():
    page = (HERE.parents[1] / "docs" / "operations.md").read_text()
    assert re.findall(r"^\| `Moot(\w+)` \|", page, re.MULTILINE) == [alert.name for alert in ALERTS]
