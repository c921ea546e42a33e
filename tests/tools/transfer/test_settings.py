"""Tests that an export and an import transfer every setting of a space, or name the command that sets it."""

from __future__ import annotations

import asyncio
import re
import shlex

import pytest

from chaos.live.processes import LiveCluster
from cluster.documents.deploy.bundle import from_source
from cluster.tools.transfer.settings import settings_of
from tests.cli.terminal import called

SOURCE = "from moot import Document, anyone\n\nclass Site(Document):\n    gate = anyone\n"
VALUES = {
    "http_origins": "https://a.example,https://b.example",
    "hosts": "a.localhost,b.localhost",
    "page_spaces": "wiki,shop",
    "page_policy": shlex.quote("style-src 'unsafe-inline'; img-src https://a.example"),
}
"""The values of the settings that are not numbers. The others get their default as an explicit value."""


@pytest.mark.slow
async def test_every_setting_arrives_or_is_named_with_a_command_that_works(tmp_path):
    async with LiveCluster(tmp_path / "moot", 1, shards=1) as live, live.client() as client:

        async def moot(words):
            done = await asyncio.to_thread(called, *shlex.split(words), "--address", live.addresses[0], cwd=tmp_path)
            assert done.code == 0, done
            return done.err

        await live.deploy_bundle("site", from_source(SOURCE).encode())
        listed = (await client.admin("GetSpaceSettings", space="site")).settings
        for each in listed:
            if each.name != "code":  # it needs a secure cluster
                value = VALUES.get(each.name, each.usual if each.usual.isdecimal() else 1)
                await moot(f"space settings site --set {each.name}={value} --drop-history")
        wanted = await settings_of(client.admin, "site")
        assert len(wanted) == len(listed) - 1
        await moot("space export site site.jsonl")

        (command,) = re.findall("To set it, run: moot (.*)", await moot("space import copy site.jsonl"))
        await moot("space settings site --reset hosts")
        await moot(command)
        assert await settings_of(client.admin, "copy") == wanted

        await moot("space settings copy --reset hosts")
        assert "not imported" not in await moot("space import moved site.jsonl")
        assert await settings_of(client.admin, "moved") == wanted
