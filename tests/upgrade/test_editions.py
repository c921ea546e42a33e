"""Tests that the current CLI deploys to nodes of earlier releases, and that their spaces keep their edition afterward."""

from __future__ import annotations

import asyncio

import pytest

from cluster.documents.deploy.bundle import decode
from cluster.documents.deploy.old_pins import NEWEST
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called
from tests.seeds import share
from tests.upgrade.mixed_cluster import MixedCluster
from tests.upgrade.release import earlier_releases

pytestmark = pytest.mark.slow

NOTE = """from cluster import Document, anyone, field
class Note(Document, version={}):
    gate = anyone
    text: str = field.public("")
"""
UNPINNED = "0.5"
PIN = f'# moot: edition = "{NEWEST}"\n'


@pytest.mark.parametrize("release", share(earlier_releases()[::-1], 1), indirect=True, ids=lambda release: release.version)
async def test_spaces_get_an_edition_that_the_cluster_has_and_keep_it(tmp_path, release, code, monkeypatch):
    live = MixedCluster(tmp_path / "cluster", 1, shards=1)
    live.code, live.patch = code, monkeypatch
    (node,) = live.nodes
    its_newest = release.version.removesuffix(".0")
    earlier = min(its_newest, UNPINNED)

    async def moot(*words):
        return await asyncio.to_thread(called, "space", *words, "--json", "--address", live.addresses[0], cwd=tmp_path)

    async def deploy(space, source, *flags):
        (tmp_path / "note.py").write_text(source)
        return await moot("deploy", space, str(tmp_path / "note.py"), *flags)

    async def edition_after(space, source):
        deployed = await deploy(space, source)
        assert deployed.code == Exit.DONE, deployed.out
        stored = await live.ask(node, "GetBundle", code_hash=bytes.fromhex(deployed.json["code_hash"]))
        assert deployed.json["edition"] == f"0.{decode(stored.bundle).semantics}"
        return deployed.json["edition"]

    async def edition_of_files(space, source):
        told = await live.ask(node, "DeploySpace", space=space, files=[{"path": "note.py", "content": source.encode()}])
        return f"0.{decode((await live.ask(node, 'GetBundle', code_hash=told.space.code_hash)).bundle).semantics}"

    async with live:
        assert (await deploy("old", NOTE.format(1), "--check")).json["edition"] == earlier
        assert await edition_after("old", NOTE.format(1)) == earlier
        if its_newest != NEWEST:
            too_new = await deploy("old", PIN + NOTE.format(2))
            assert (too_new.code, f"pins edition {NEWEST}" in too_new.json["error"]["message"]) == (Exit.REFUSED, True)

        await live.stop(node)
        live.code = None
        live.start_all()
        await live.healthy()
        assert not (await deploy("old", NOTE.format(1))).json["changed"]
        assert await edition_after("old", NOTE.format(2)) == earlier
        assert await edition_of_files("old", NOTE.format(3)) == earlier
        checked = await moot("check", "old")
        assert (checked.code, checked.json["from"], checked.json["to"]) == (Exit.DONE, earlier, NEWEST)
        assert await edition_after("new", NOTE.format(1)) == UNPINNED
        assert await edition_of_files("newer", NOTE.format(1)) == UNPINNED

        (tmp_path / "pyproject.toml").write_text(f'[tool.moot]\nedition = "{NEWEST}"\n')
        assert await edition_after("old", NOTE.format(3)) == NEWEST, "only the pin has changed"
        (tmp_path / "pyproject.toml").unlink()
        unpinned = await deploy("old", NOTE.format(4))
        assert (unpinned.code, "needs a pin" in unpinned.json["error"]["message"]) == (Exit.REFUSED, True)
