"""Tests for retired copies in a cluster that an earlier release has created."""

from __future__ import annotations

import pytest

from chaos.live.processes import until
from cluster.foundation.command_errors import Exit
from cluster.node.core.replicas.custody import KEPT_MS
from tests.end_to_end.clusters import moot_tells, run_moot
from tests.upgrade.mixed_cluster import MixedCluster
from tests.upgrade.release import packed, peer_releases

pytestmark = pytest.mark.slow


@pytest.fixture
async def live(tmp_path, code, monkeypatch):
    """Four nodes of the release. Shard 0 is on n1, n2 and n3, and shard 1 on n1, n3 and n4."""
    found = MixedCluster(tmp_path / "cluster", 3, shards=1, settings={"placement": "off"})
    found.code, found.patch = code, monkeypatch
    async with found:
        start(found, found.local.add(), code)
        await found.healthy()
        await move(found, 1, "n2", "n4")
        yield found
    assert [error for node in found.nodes for error in found.errors(node)] == []


async def move(live, shard, leaving, joining):
    done = await run_moot(live, "shards", "move", str(shard), "--from", leaving, "--to", joining)
    assert done.code == Exit.DONE, done.out


def start(live, node, code):
    live.code = code
    live.link(node)
    live.local.start(node)


@pytest.mark.extended
@pytest.mark.parametrize("release", peer_releases(), indirect=True, ids=lambda release: release.version)
async def test_a_node_is_decommissioned_once_witnesses_of_both_releases_cover_its_copies(live):
    n1, n2, _, _ = live.nodes
    for node in (n1, n2):
        await live.stop(node)
        start(live, node, None)
        await live.healthy()
    await move(live, 1, "n1", "n2")
    await move(live, 0, "n1", "n4")

    async def is_empty():
        return not (await live.ask(n1, "GetStatus")).has_copies

    await until(is_empty, "n1 has deleted its retired copies")
    await live.transfer(0, "n2")
    assert (await run_moot(live, "node", "decommission", "n1", "--timeout", "60")).json["standing"] == "removed"


@pytest.mark.parametrize("release", [each for each in packed() if each.version == "0.4.0"], indirect=True, ids=["0.4.0"])
@pytest.mark.extended
async def test_a_reserve_of_the_release_is_a_retired_copy_that_can_be_kept_and_given_up(live, code):
    n1, n2, n3, n4 = live.nodes
    await live.stop(n1)
    await move(live, 1, "n1", "n2")
    await live.kill(n3)
    await live.kill(n4)  # too few witnesses remain
    start(live, n1, code)
    await moot_tells(live, "status", that=lambda told: told.get("reserves") == {"n1": [1]})

    await live.kill(n1)
    await live.kill(n2)
    start(live, n2, None)

    async def copy_after_start():
        start(live, n1, None)

        async def labelled():
            return [each for each in (await live.ask(n1, "GetStatus")).retired_copies if each.last_index]

        (copy,) = await until(labelled, "n1 has read its copy")
        return copy

    first = await copy_after_start()
    assert (first.shard_id, first.uncovered) == (1, False)
    assert (await run_moot(live, "shards", "retired", "keep", "1", "--node", "n1", "--for", "30d")).code == Exit.DONE
    await live.kill(n1)
    assert (await copy_after_start()).expires_ms > first.expires_ms + KEPT_MS

    assert (await run_moot(live, "shards", "retired", "give-up", "1", "--node", "n1", "--yes")).code == Exit.DONE
    assert not (await live.ask(n1, "GetStatus")).shards_reserved
