"""Tests that the pods of kubernetes.yaml scale up and down repeatedly, are replaceable, and survive the loss of a zone."""

import json

import pytest

from chaos.live.processes import until
from tests.deploy.files import ROOT
from tests.deploy.stateful_set import WITHIN_S, StatefulSet

pytestmark = pytest.mark.timeout(900)

ZONES = ["Zone_A", "Zone_B", "Zone_C", "Zone_A", "Zone_B"]


@pytest.fixture
async def pods(tmp_path, request):
    """Three pods with a counter."""
    pods = StatefulSet(tmp_path, request.param)
    try:
        await pods.create_pods(0, 1, 2)
        await succeed(pods, "space", "deploy", "counter", str(ROOT / "cluster" / "examples" / "counter.py"))
        await succeed(pods, "doc", "create", "counter/hits")
        yield pods
    finally:
        pods.close()


async def succeed(pods, *arguments, ordinal=0):
    finished = await pods.run(*arguments, ordinal=ordinal)
    assert finished.code == 0, finished
    return finished.out


async def settle(pods):
    return json.loads(await succeed(pods, "status", "--json", "--wait-healthy"))


async def increment(pods, ordinal=0):
    return json.loads(await succeed(pods, "doc", "send", "counter/hits", "add", "--json", ordinal=ordinal))["answer"]


async def scale_down(pods):
    """Remove pod 4 with its volume, and pod 3 without it. Return the names of their nodes."""
    names = []
    for ordinal in (4, 3):
        names.append(pods.node_of(ordinal))
        await succeed(pods, "node", "decommission", names[-1])
        assert "NODE_REMOVED" in await pods.wait_for_exit(ordinal)
    pods.start_container(3)
    assert "NODE_REMOVED" in await pods.wait_for_exit(3), "the same pod must not undo its decommissioning"
    pods.delete_pod(3)
    pods.delete_pod(4)
    pods.delete_volume(4)
    return names


def predecessors(pods, ordinal):
    """The names of the earlier nodes whose files a pod's volume has kept."""
    return sorted(json.loads(each.read_text())["node_id"] for each in pods.volume(ordinal).glob("predecessors/*/IDENTITY"))


@pytest.mark.slow
@pytest.mark.parametrize("pods", [[""] * 5], indirect=True, ids=["no zones"])
async def test_removed_pods_join_again_with_kept_and_deleted_volumes(pods):
    await pods.create_pods(3, 4)
    assert await scale_down(pods) == ["moot-4", "moot-3"]

    await pods.create_pods(3, 4)
    assert [await increment(pods, 3), await increment(pods, 4)] == [1, 2]
    assert {pods.node_of(3), pods.node_of(4)}.isdisjoint(["moot-3", "moot-4"])
    assert predecessors(pods, 3) == ["moot-3"]


@pytest.mark.extended
@pytest.mark.parametrize("pods", [[""] * 5], indirect=True, ids=["no zones"])
async def test_scaling_works_repeatedly_with_kept_and_deleted_volumes(pods):
    names = []
    for cycle in (1, 2, 3):
        await pods.create_pods(3, 4)
        assert len((await settle(pods))["nodes"]) == 5
        assert await increment(pods, 3) == cycle
        names += await scale_down(pods)

    assert names[:2] == ["moot-4", "moot-3"]
    assert len(set(names)) == 6
    assert predecessors(pods, 3) == sorted([names[1], names[3]])
    assert len((await settle(pods))["nodes"]) == 3


@pytest.mark.extended
@pytest.mark.parametrize("pods", [["only"] * 5], indirect=True, ids=["one zone"])
async def test_a_pod_that_lost_its_volume_joins_as_a_new_node_and_keeps_that_name(pods):
    await settle(pods)
    pods.delete_pod(1)
    pods.delete_volume(1)
    await pods.create_pods(1)
    successor = pods.node_of(1)
    await succeed(pods, "node", "decommission", "moot-1")

    pods.delete_pod(1)
    await pods.create_pods(1)
    assert [each["node_id"] for each in (await settle(pods))["nodes"]] == ["moot-0", successor, "moot-2"]
    assert await increment(pods, 1) == 1


@pytest.mark.extended
@pytest.mark.parametrize("pods", [ZONES], indirect=True, ids=["three zones"])
async def test_five_pods_survive_the_loss_of_each_zone_and_status_names_it(pods):
    await pods.create_pods(3, 4)
    for count, zone in enumerate(sorted(set(ZONES)), 1):
        await settle(pods)
        lost = [ordinal for ordinal, each in enumerate(ZONES) if each == zone]
        survivor = min({0, 1}.difference(lost))
        for ordinal in lost:
            pods.delete_pod(ordinal)

        async def is_reported(zone=zone, survivor=survivor):
            status = json.loads((await pods.run("status", "--json", ordinal=survivor)).out)
            causes = [each["text"] for each in status["findings"] if each["about"] == "node"]
            return len(causes) == 1 and f"zone {zone} " in causes[0] and not status["shards_unavailable"]

        await until(is_reported, f"all shards serve, and status names {zone}", WITHIN_S)
        assert await increment(pods, survivor) == count
        await succeed(pods, "authority", "add", f"staff{count}", "--cluster", ordinal=survivor)  # a write to the system shard
        await pods.create_pods(*lost)
