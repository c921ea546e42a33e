"""Tests that editors and a streaming chat keep working while a secure cluster is upgraded, rolled back and upgraded again."""

import asyncio
import json
import shutil
import subprocess
import sys
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest

import cluster
from chaos.live.load import Load
from chaos.live.processes import until
from tests.documents.typescript.project import needs_node
from tests.editors.chat.project import chat_project
from tests.upgrade.mixed_cluster import same_record
from tests.upgrade.operated_cluster import KEY, operated_cluster
from tests.upgrade.release import peer_releases

pytestmark = [pytest.mark.slow, pytest.mark.extended, needs_node]

EARLIER = peer_releases()[0].version
SCRIPT = Path(__file__).with_name("open_pages.mjs")
NOTE = """
from moot import Principal, anyone, read
from moot.yjs.ydocument import YDocument

class Note(YDocument, version={}, on_missing="create"):
    gate = anyone

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return True

    @read.policy
    def may_edit(self, who: Principal) -> bool:
        return who.authority == "acme"
"""
CHAT = """
from moot import Principal, anyone, read
from moot.ai.chat_document import ChatDocument

class Chat(ChatDocument, version={}, on_missing="create"):
    gate = anyone

    @read.policy
    def may_chat(self, who: Principal) -> bool:
        return who.authority == "acme"
"""
SOURCES = {"notes": NOTE, "chats": CHAT}


@asynccontextmanager
async def open_pages(live, folder):
    """Run the script against the routers, and yield a function that makes it check its pages. On exit, it checks the data."""
    folder.mkdir()
    shutil.copy(SCRIPT, chat_project(folder))
    write_client = [sys.executable, "-m", "cluster", "npm-package", folder / "node_modules/earlier-client"]
    await asyncio.to_thread(subprocess.run, write_client, cwd=live.earlier, check=True)
    issued = await live.ask(live.nodes[0], "CreateToken", principal="ann@acme", duration_ms=60_000)
    site = {"url": [f"https://{each.address}" for each in live.local.routers], "ca": issued.authority, "tokens": live.tokens}
    script = await asyncio.create_subprocess_exec(
        "node", SCRIPT.name, json.dumps(site), KEY, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )

    async def check():
        script.stdin.write(b"check\n")
        assert await script.stdout.readline() == b"ok\n"

    try:
        await check()
        yield check
        script.stdin.close()
        print((await script.stdout.read()).decode())
        assert await script.wait() == 0
    finally:
        if script.returncode is None:
            script.kill()
            await script.wait()


async def test_no_edit_or_reply_is_lost_in_an_upgrade_with_a_rollback(tmp_path, monkeypatch):
    async def deploy(version):
        for space, source in SOURCES.items():
            await live.deploy_source(space, source.format(version))

    async def switch_to(release, *servers):
        for server in servers:
            await live.switch(load, server)
            await check_pages()
        await live.check(release)

    async with operated_cluster(EARLIER, tmp_path, monkeypatch, "bob@acme", "assistant@service", "compactor@service") as live:
        await deploy(1)
        async with open_pages(live, tmp_path / "pages") as check_pages, Load(live, [KEY], clients=2, in_flight=1) as load:
            await switch_to(cluster.__version__, "n1", "r1", "n2", "n3", "r2")
            await switch_to(EARLIER, "n1", "r1", "n2", "n3", "r2")
            await switch_to(cluster.__version__, "r1", "r2", "n3", "n2", "n1")
            await live.moot("node", "finish-upgrade")
            await check_pages()
            await deploy(2)  # replaces the documents' copies of the bases
            await check_pages()
            await load.settle()
            print(f"{await load.verify()} writes acknowledged, longest pause {load.longest_pause_ms:.0f} ms")
        for space in SOURCES:
            await until(partial(same_record, live, space, KEY), "equal replicas")
        await live.check(cluster.__version__)
