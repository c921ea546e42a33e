"""Tests of the AI SDK's chat class and `streamText` in Node.js, against a real cluster and a mock model."""

import asyncio
import subprocess
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from tests.editors.chat.project import chat_project

pytestmark = pytest.mark.slow

DOCUMENT = Path(__file__).parents[2] / "ai" / "chats.py"
SCENARIOS = ["shared", "reload", "stop", "regenerate", "approval", "interruption", "error", "leader", "worker"]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    return chat_project(tmp_path_factory.mktemp("chat"))


@pytest.mark.timeout(300)
async def test_every_tab_shows_each_reply_exactly(project, tmp_path):
    async with LiveCluster(tmp_path, shards=1, http=True) as live:
        await live.deploy("chats", DOCUMENT)
        urls = [f"http://127.0.0.1:{node.http_port}" for node in live.nodes]
        script = await asyncio.create_subprocess_exec(
            "node", "scenarios.mjs", *urls, cwd=project, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        printed = []
        try:
            async for line in script.stdout:
                if line.startswith(b"kill "):
                    await live.kill(await live.leader_of("chats", line.split()[1].decode()))
                    script.stdin.write(b"killed\n")
                else:
                    printed.append(line.decode().strip())
            await script.wait()
        finally:
            if script.returncode is None:
                script.kill()
    assert printed == [f"ok {name}" for name in SCENARIOS]


@pytest.mark.extended
def test_the_declarations_match_the_types_of_the_ai_sdk(project):
    options = "--noEmit --strict --skipLibCheck --target es2023 --module preserve --moduleResolution bundler"
    command = ["node", "node_modules/typescript/bin/tsc", *options.split(), "usage.ts"]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (0, "")
