"""Tests upgrades of TypeScript documents, chats and Yjs documents, whose bundles contain a library of the earlier release."""

import asyncio
import shutil
from pathlib import Path

import pytest

from cluster.tools.projects.npm_package import NAME, write_package
from tests.documents.typescript.project import needs_node, project, with_packages
from tests.upgrade.mixed_cluster import MixedCluster, run_release
from tests.upgrade.payouts import OWNER, check_replay, must, timeline
from tests.upgrade.release import peer_releases

TESTS = Path(__file__).parents[1]
MESSAGES = {
    "chats": [("say", {"id": "first", "text": "hello"})],
    "notes": [("share", {"user": OWNER, "role": "editor"}), ("push", {"data": "AAA="})],
    "purse": [("receive", {"coins": {"count": 7}})],
}
LATER = {"chats": ("stop_reply", {}), "notes": MESSAGES["notes"][-1], "purse": MESSAGES["purse"][-1]}

pytestmark = [pytest.mark.slow, pytest.mark.extended, needs_node]


def write_sources(folder, code):
    """Write the source of each space, without a pin. The TypeScript project has the library of the release in `code`."""
    folder.mkdir()
    with_packages(folder)
    shutil.rmtree(folder / "node_modules" / NAME)
    run_release(code, "npm-package", folder / "node_modules" / NAME)
    return {
        "chats": shutil.copy(TESTS / "ai/chats.py", folder),
        "notes": shutil.copy(TESTS / "yjs/team_note.py", folder),
        "purse": project(folder, "purse"),
    }


@pytest.mark.parametrize("release", peer_releases(), indirect=True, ids=lambda release: release.version)
async def test_code_without_a_pin_is_restamped_and_its_source_keeps_its_version(tmp_path, release, code, monkeypatch):
    sources = write_sources(tmp_path / "sources", code)
    live = MixedCluster(tmp_path / "cluster", 1, shards=1)
    live.code, live.patch = code, monkeypatch
    (node,) = live.nodes

    views = {}
    async with live, live.client(principal=OWNER) as client:
        for space, source in sources.items():
            await asyncio.to_thread(run_release, code, "space", "deploy", space, source, "--address", node.address)
            await client.create(space, "a")
            for channel, payload in MESSAGES[space]:
                await client.send(space, "a", channel, payload)
            views[space] = (await client.read(space, "a")).value
        await live.stop(node)

    live.code = None
    async with live, live.client(principal=OWNER) as client:
        await must(live, "node", "finish-upgrade")
        write_package(tmp_path / "sources/node_modules" / NAME)
        for space, source in sources.items():
            assert (await client.read(space, "a")).value == views[space]
            await client.send(space, "a", *LATER[space])
            restamped = (await client.read(space, "a")).value
            assert restamped != views[space]

            await must(live, "space", "deploy", space, source)
            assert (await client.read(space, "a")).value == restamped
            assert [version for _, version in await timeline(live, space)] == [1, 1, 1]
            await check_replay(live, f"{space}/a")
    assert live.errors(node) == []
