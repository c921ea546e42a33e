"""Tests that `moot bench regions` delays both systems, and judges the leaders' placement correctly."""

from __future__ import annotations

import itertools
import shutil
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from chaos.bench.regions import leaders
from chaos.bench.regions.clusters import commit_ms
from chaos.plans.topology import Topology
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called

needs_etcd = pytest.mark.skipif(shutil.which("etcd") is None, reason="needs the Debian package etcd-server")


@pytest.mark.parametrize(("client", "leader", "ms"), [("n1", "n1", 30), ("n2", "n1", 60), ("n3", "n1", 170), ("n3", "n3", 70)])
def test_the_limit_is_the_hop_to_the_leader_plus_its_nearest_majority(client, leader, ms):
    assert commit_ms(Topology.parse("30,70,140"), client, leader) == ms


@pytest.mark.parametrize(
    ("samples_ms", "seconds"),
    [
        pytest.param([300, 300, 120], 3, id="follows"),
        pytest.param([100, 100, 300, 100], 4, id="a short visit does not count"),
        pytest.param([300, 121], None, id="stays too far"),
    ],
)
async def test_leaders_have_followed_once_latency_stays_near_the_best(monkeypatch, samples_ms, seconds):
    sample = AsyncMock(side_effect=itertools.chain(samples_ms, itertools.repeat(samples_ms[-1])))
    monkeypatch.setattr(leaders, "_sample_ms", sample)
    monkeypatch.setattr(leaders, "time", SimpleNamespace(monotonic=lambda: sample.await_count))
    assert (await leaders._until_near(None, [], best_ms=100))["seconds"] == seconds


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (("--regions", "30,70"), "--regions has 2 numbers"),
        (("--bandwidth", "fast"), "'fast' is not a rate"),
        (("--parts", "latency,moves"), "--parts must be among"),
        (("--against", "redis"), "--against must be etcd"),
    ],
)
def test_invalid_options_are_refused(tmp_path, options, cause):
    refused = called("bench", "regions", *options, cwd=tmp_path)
    assert refused.code == Exit.USAGE
    assert cause in refused.err


@pytest.mark.extended
@needs_etcd
def test_no_result_beats_the_network(tmp_path):
    options = ("--regions", "40", "--against", "etcd", "--seconds", "0.5", "--repeat", "1", "--move-mib", "4")
    done = called("bench", "regions", *options, "--parts", "latency,move,files,failover", "--json", cwd=tmp_path)
    assert done.code == Exit.DONE, done.err
    parts = done.json["parts"]
    for system in ("moot", "etcd"):
        assert parts["latency"]["write"][system]["p50_ms"] >= 40
        assert parts["latency"]["read"][system]["p50_ms"] >= 40
        assert parts["failover"][system]["min_ms"] >= 40
    assert parts["move"]["carried_mib"] >= 3, "random text shrinks by at most a quarter"
    assert all(ms >= 40 for row in parts["files"]["gateways"].values() for ms in row.values())
