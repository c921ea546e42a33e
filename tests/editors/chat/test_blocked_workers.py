"""Tests of `moot worker` with functions that block their event loop, in both languages, against a real node."""

import asyncio
import sys
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, until
from tests.cli.terminal import environment
from tests.editors.chat.project import chat_project
from tests.editors.nodejs.processes import running

pytestmark = pytest.mark.slow

DOCUMENT = Path(__file__).parents[2] / "ai" / "chats.py"
WORKERS = {
    "py": """
import time
from datetime import timedelta
from pathlib import Path
from moot.ai import reply
from moot.workers import Ask, worker

async def generate(messages):
    print("blocking", flush=True)
    while not Path("released").exists():
        time.sleep(0.1)
    yield "text"

@worker("assistant@service", timeout=timedelta(seconds=LIMIT))
async def assistant(request: str, ask: Ask) -> bool:
    return await reply(ask, generate)
""",
    "ts": """
import { existsSync, writeSync } from "node:fs";
import { replyWith } from "moot-client/ai/worker";
import { worker } from "moot-client/worker";

async function* generate() {
  writeSync(1, "blocking\\n");
  while (!existsSync("released")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
  yield { type: "text-start", id: "t" };
}

export const assistant = worker("assistant@service", (request, ask) => replyWith(ask, generate), { timeoutMs: LIMIT * 1000 });
""",
}


@asynccontextmanager
async def blocked(live, folder, language, limit_s):
    """Yield a chat whose worker is blocked, the asks that a second worker receives, and a function that ends the block."""
    space, file = folder.name, folder / f"workers.{language}"
    folder.mkdir()
    file.write_text(WORKERS[language].replace("LIMIT", str(limit_s)))
    await live.deploy(space, DOCUMENT)
    command = sys.executable, "-m", "cluster", "worker", file, "--space", space, "--address", live.addresses[0]
    async with live.client(principal="ann@acme") as ann, live.client(principal="assistant@service") as other:
        with running(*command, cwd=folder, env=environment()) as process:
            try:
                assert "answers" in await asyncio.to_thread(process.stdout.readline)
                await ann.send(space, "a", "say", {"id": "1", "text": "go"})
                assert await asyncio.to_thread(process.stdout.readline) == "blocking\n"
                async with aclosing(aiter(other.asks(space))) as asks:
                    yield ann.document(space, "a"), asks, (folder / "released").touch
            finally:
                (folder / "released").touch()


async def reaches(chat, attempt, status):
    async def probe():
        view = (await chat.read()).value
        return (view["reply_attempt"], view["messages"][view["reply"]]["status"]) == (attempt, status)

    await until(probe, f"attempt {attempt} of {chat} to be {status}")


@pytest.mark.timeout(240)
@pytest.mark.parametrize("block_s", [14, pytest.param(45, marks=pytest.mark.extended)])  # a silent WebSocket lasts up to 40 s
async def test_a_blocked_function_keeps_its_leases_until_its_time_limit(tmp_path, block_s):
    async def within_limit(language):
        async with blocked(live, project / f"slow{language}", language, 300) as (chat, asks, release):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(asks), block_s)
            release()
            await reaches(chat, 1, "done")

    async def beyond_limit(language):
        async with blocked(live, project / f"stuck{language}", language, 4) as (chat, asks, release):
            await asyncio.wait_for(anext(asks), 50)
            await asks.aclose()
            await reaches(chat, 2, "streaming")
            release()
            await reaches(chat, 2, "done")

    project = chat_project(tmp_path)
    async with LiveCluster(tmp_path / "cluster", nodes=1, shards=1) as live, asyncio.TaskGroup() as cases:
        for language in WORKERS:  # at once, because they mostly wait
            cases.create_task(within_limit(language))
            cases.create_task(beyond_limit(language))
