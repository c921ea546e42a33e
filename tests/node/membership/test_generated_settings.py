"""Starts nodes with different values of every setting. A key has one history, and a member always starts again."""

import asyncio
import contextlib
import random
import re
from collections import Counter
from pathlib import Path

import pytest

import cluster.examples
from cluster.documents.deploy.bundle import from_path
from cluster.errors import ClusterError, Unavailable, WrongCluster
from cluster.foundation.config import NodeConfig
from cluster.foundation.session.operations import Kind, Operation
from cluster.node.backend import run_operation
from cluster.node.membership import start_check
from tests.node.membership.founding import comes
from tests.node.membership.starts import NAMES, ORIGINS, Machines, Start
from tests.node.membership.varied_settings import VariedSettings
from tests.seeds import share

pytestmark = pytest.mark.slow

COUNTER = from_path(Path(cluster.examples.__file__).with_name("counter.py"))
DIFFERENCE = re.compile(r"(shard_count|replication_factor) is (. on n., but . on n.|derived)")
DEFAULT_SHARDS = NodeConfig(node_id="n1", data_dir="data").shard_count
KEYS = [f"k{number}" for number in range(24)]


async def increment(node, key):
    """Return the total after one more increment through this node, or None if it is not acknowledged."""
    with contextlib.suppress(TimeoutError):
        for _ in range(50):
            await run_operation(node.loop, Operation(1, Kind.CREATE, "counter", key, "ann@acme", "", b"{}"), 5_000)
            reply = await run_operation(node.loop, Operation(2, Kind.SEND, "counter", key, "ann@acme", "add", b"{}"), 5_000)
            if reply.failure is None:
                return int(reply.payload)
            await asyncio.sleep(0.1)
    return None


async def assert_one_history(machines, totals, context):
    """Increment every key through every ready node, and return the keys that do not answer.

    totals: the highest acknowledged total of each key so far.
    """
    unanswered = []
    for node in machines.ready.values():
        with contextlib.suppress(ClusterError):
            await node.network.system_document.decide("deploy", {"space": "counter", "bundle": COUNTER.encode()})
        answers = await asyncio.gather(*(increment(node, key) for key in KEYS))
        for key, total in zip(KEYS, answers, strict=True):
            if total is None:
                unanswered.append((key, node.node))
                continue
            assert total > totals[key], f"{key} has a second history, which {node.node} serves: {context}"
            totals[key] = total
    return unanswered


async def assert_all_serve(machines, totals, context):
    await comes(lambda: machines.errors or len(machines.ready) == len(NAMES))
    assert not machines.errors, context
    assert not await assert_one_history(machines, totals, context), f"every key answers through every node {context}"


def list_agreed(machines):
    """Return the members that a majority of equal first maps entitles to serve.

    An empty node exits if only a node of another cluster is listening. It then does not count, even with the usual map.
    """
    maps = {name: machines.list_first_map(name) for name in NAMES if not isinstance(machines.errors.get(name), WrongCluster)}
    ((usual, count),) = Counter(maps.values()).most_common(1)
    return {name for name in maps if maps[name] == usual} if count > 1 else set()


@pytest.mark.parametrize("seed", share(range(1, 81), 1))
async def test_a_key_has_one_history_whatever_the_settings(tmp_path, caplog, seed):
    source = random.Random(seed)
    security = source.choice(("plain", "secrets_file"))
    ways = ORIGINS[source.choice(("listed", "listed", "listed", "grown"))]
    varied = VariedSettings(source, tmp_path)
    totals = Counter()

    async with Machines(tmp_path, security) as machines:
        for name in source.sample(NAMES, len(NAMES)):
            await machines.start(Start(name, "own", ways[name]), **varied.draw())
        await machines.settle()
        await assert_one_history(machines, totals, machines.describe_first_maps())

        agreed = list_agreed(machines) if ways["n1"] == "initial_nodes" else set(NAMES)
        await comes(lambda: set(machines.ready) == agreed)
        if agreed != set(NAMES):
            await comes(lambda: DIFFERENCE.search(f"{caplog.text} {[each.message for each in machines.errors.values()]}"))
            model = min(agreed or NAMES)
            corrected = sorted(set(NAMES) - agreed)
            await machines.stop(*corrected)
            for name in corrected:
                await machines.start(Start(name, "own", ways[name]), **varied.draw() | machines.copy_first_map(model))
            await assert_all_serve(machines, totals, "after the correction of the settings")

        await machines.stop(*NAMES)
        for name in NAMES:
            await machines.start(Start(name, "own", ways[name]), **varied.draw())
        await assert_all_serve(machines, totals, "after a restart with settings that have no effect")


async def test_a_node_that_meets_only_the_odd_one_exits_and_leaves_no_majority(tmp_path, monkeypatch):
    settings = {"n3": {"processes": "1", "shard_count": DEFAULT_SHARDS}, "n1": {"shard_count": 3}, "n2": {"shard_count": 3}}
    monkeypatch.setattr(start_check, "CHECK_S", 20.0)  # n3 answers, also if this process stands still for a moment
    async with Machines(tmp_path, "secrets_file") as machines:
        for name, own in settings.items():
            await machines.start(Start(name, "own", "initial_nodes"), **own)
            await comes(lambda name=name: name in machines.running or name in machines.errors)

        assert {name: type(error) for name, error in machines.errors.items()} == {"n1": WrongCluster, "n2": WrongCluster}
        assert list_agreed(machines) == set(machines.ready) == set()


async def test_a_secure_node_with_another_cluster_id_learns_why_although_no_peer_answered_at_its_start(
    tmp_path, caplog, monkeypatch
):
    async def unanswered(*_, **__):
        raise Unavailable("the peer is not listening yet")

    monkeypatch.setattr(start_check, "introduce_to", unanswered)
    async with Machines(tmp_path, "secrets_file") as machines:
        for name in NAMES:
            settings = {"processes": "1", "shard_count": DEFAULT_SHARDS} if name == "n3" else {"shard_count": 3}
            await machines.start(Start(name, "own", "initial_nodes"), **settings)
        await comes(lambda: "initial node n1 cannot be in this cluster: shard_count is derived" in caplog.text)
        assert "n3" not in machines.ready
