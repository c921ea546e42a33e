"""Tests the manual's procedure for a cluster that release 0.7.0 created from initial nodes with different settings."""

from __future__ import annotations

import asyncio
import json
import shutil
from functools import partial

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.errors import ClusterError
from tests.cli.terminal import called
from tests.upgrade.mixed_cluster import MixedCluster
from tests.upgrade.release import packed

LAST_THAT_FORKS = [release for release in packed() if release.version == "0.7.0"]
pytestmark = [pytest.mark.slow, pytest.mark.parametrize("release", LAST_THAT_FORKS, indirect=True, ids=["0.7.0"])]

KEYS = [f"k{number}" for number in range(24)]
SOURCE = """
from moot import Command, Document, anyone, field, on

class Tally(Document, on_missing="create"):
    gate = anyone
    writers: list[str] = field.public()

    @on.message
    def add(self, ctx: Command, writer: str) -> None:
        self.writers.append(writer)
"""


async def write_through(live, node):
    """Write to every key through one node, and return the acknowledged writes. Some keys are unreachable in such a cluster."""
    acknowledged = set()

    async def write(client, key):
        try:
            await asyncio.wait_for(client.send("tally", key, "add", {"writer": node.node_id}), 3)
        except (ClusterError, TimeoutError):
            return
        acknowledged.add((key, node.node_id))

    async with live.client(node) as client:
        await asyncio.gather(*(write(client, key) for key in KEYS))
    return acknowledged


async def export_alone(live, node, copy):
    """Export from the copy of a node's directory while its peers are down, so that they cannot halt its unreplicated shards."""
    live.local.kill_all()
    shutil.rmtree(live.local.data_path(node))
    copy.rename(live.local.data_path(node))
    live.local.start(node)
    await until(lambda: live.ask(node, "GetStatus"), f"{node.node_id} responds")
    file = copy.with_name("alone.jsonl")
    command = ("space", "export", "tally", str(file), "--node", node.node_id, "--address", node.address)
    await asyncio.to_thread(called, *command, cwd=copy.parent)  # it reports that the replicated shards may be stale
    return file


def writes_in(path):
    records = map(json.loads, path.read_text().splitlines())
    return {(each["key"], writer) for each in records if each["type"] == "document" for writer in each["state"]["writers"]}


@pytest.mark.parametrize(
    ("odd", "flags"),
    [
        pytest.param(["n1"], ("--shard-count", "6"), id="one has more shards"),
        pytest.param(["n2", "n3"], ("--shard-count", "6"), id="two have more shards", marks=pytest.mark.extended),
        pytest.param(["n1"], ("--replication-factor", "1"), id="one has fewer replicas", marks=pytest.mark.extended),
    ],
)
async def test_the_exports_of_all_nodes_have_every_acknowledged_write(tmp_path, release, code, monkeypatch, odd, flags):
    live = MixedCluster(tmp_path / "old", shards=4)
    live.patch = monkeypatch
    (tmp_path / "tally.py").write_text(SOURCE)

    async def moot(cluster, *arguments):
        return await asyncio.to_thread(called, *arguments, "--address", cluster.addresses[-1], cwd=tmp_path)

    async def has_metadata(node):
        return await live.ask(node, "ListSpaces") is not None

    async def start(folder):
        live.code = folder
        for node in live.nodes:
            live.link(node)
            live.local.start(node, flags if node.node_id in odd else ())
        for node in live.nodes:
            await until(partial(has_metadata, node), f"{node.node_id} serves")

    async def reports_the_maps():
        return "different shard maps" in (await moot(live, "status")).out

    try:
        await start(code)
        await live.deploy_as(release.version, "tally", tmp_path / "tally.py", pinned=False)
        acknowledged = set().union(*await asyncio.gather(*(write_through(live, node) for node in live.nodes)))
        await live.kill_all()
        first = live.nodes[0]
        copy = shutil.copytree(live.local.data_path(first), tmp_path / "copy")

        await start(None)
        await until(reports_the_maps, "an error in moot status")
        ordinary = await moot(live, "space", "export", "tally", "all.jsonl")
        assert (ordinary.code, "--node" in ordinary.err) == (4, True)
        may_halt = "--replication-factor" in flags  # two Raft groups then share a shard's number
        for node in live.nodes:
            exported = await moot(live, "space", "export", "tally", f"{node.node_id}.jsonl", "--node", node.node_id)
            assert exported.code == 0 or (may_halt and "the replica of shard" in exported.err), exported.err

        await asyncio.to_thread(live.local.kill, first)
        stopped = await moot(live, "space", "export", "tally", "stopped.jsonl", "--node", first.node_id)
        assert (stopped.code, "cannot be reached" in stopped.err) == (4, True)
        files = [tmp_path / f"{node.node_id}.jsonl" for node in live.nodes]
        if may_halt:
            files.append(await export_alone(live, first, copy))
    finally:
        live.local.kill_all()

    assert acknowledged
    assert acknowledged <= set().union(*map(writes_in, files))

    async with LiveCluster(tmp_path / "new", 1, shards=1) as new, new.client() as client:
        imports = [(await moot(new, "space", "import", "tally", str(file), "--json")).json for file in files]
        to_merge = {problem["key"] for each in imports for problem in each["problems"]}
        for key, writer in acknowledged:
            assert key in to_merge or writer in (await client.read("tally", key)).value["writers"]
