"""Plays generated chats through Moot and through the AI SDK alone. comparison.mjs lists what must be equal.

`CHAT_SEEDS=7,8` selects seeds.
"""

import asyncio
import json
import os
import shutil
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, patient_client
from cluster.ai import model_output
from cluster.client.worker_runner import WorkerPool
from cluster.tools.projects.npm_package import NAME, write_package
from tests.documents.typescript.project import needs_node
from tests.editors.comparison.assistant import ASSISTANT, Clock, workers
from tests.foreign import packages
from tests.seeds import at_both_sizes, extended, first_seed

pytestmark = needs_node

HERE = Path(__file__).parent
PACKAGES = {6: HERE.parent, 7: HERE / "sdk7"}
SPACES = ("typescript", "python", "typescript", "python", "typescript", "python", "python_text")
"""A seed selects one of these. Each space is named after its worker."""
SEEDS_IN_CI, SEEDS_IN_FULL = 14, 200
SCENARIOS_AT_ONCE = 14
STOP_TIMEOUT_S = 5
RERUN = "CHAT_SEEDS={seed} .venv/bin/pytest tests/editors/comparison -k 'sample and sdk{version}'"


@pytest.fixture(params=[6, extended(7)], ids="sdk{}".format)
def version(request):
    return request.param


@pytest.fixture
def project(tmp_path, version):
    """The scripts, with a locked version of the SDK and this repository's npm package."""
    folder = tmp_path / "project"
    packages.install(PACKAGES[version])
    write_package(folder / "node_modules" / NAME)
    for installed in (PACKAGES[version] / "node_modules").iterdir():
        (folder / "node_modules" / installed.name).symlink_to(installed)
    for script in HERE.glob("*.mjs"):
        shutil.copy(script, folder)
    return folder


@pytest.fixture
async def live(tmp_path):
    async with LiveCluster(tmp_path / "data", nodes=1, shards=1, http=True) as live:
        for space in dict.fromkeys(SPACES):
            await live.deploy(space, HERE / "chats.py")
        yield live


@asynccontextmanager
async def python_workers(live, relay_port):
    async with patient_client(live.addresses, {"principal": ASSISTANT}) as client:
        pool = WorkerPool(4 * SCENARIOS_AT_ONCE, print)  # a stopped reply keeps its slot until the next heartbeat
        for space, function in workers(relay_port).items():
            pool.serve(client, space, [function])
        try:
            yield
        finally:
            await pool.stop(STOP_TIMEOUT_S)


@at_both_sizes
async def test_a_chat_equals_that_of_the_sdk_alone(project, version, live, in_full, monkeypatch):
    monkeypatch.setattr(model_output, "_now", Clock.now)
    seeds = [int(seed) for seed in os.environ.get("CHAT_SEEDS", "").split(",") if seed]
    seeds = seeds or range(first_seed(), first_seed() + (SEEDS_IN_FULL if in_full else SEEDS_IN_CI))
    scenarios = [{"seed": seed, "space": SPACES[seed % len(SPACES)]} for seed in seeds]
    url = f"http://127.0.0.1:{live.nodes[0].http_port}"
    job = json.dumps({"url": url, "version": version, "scenarios": scenarios, "atOnce": SCENARIOS_AT_ONCE})
    run = await asyncio.create_subprocess_exec("node", "run.mjs", job, cwd=project, stdout=PIPE)
    played, reports = [], []
    try:
        async with python_workers(live, json.loads(await run.stdout.readline())["relayPort"]):
            async for line in run.stdout:
                outcome = json.loads(line)
                played.append(outcome["seed"])
                if "difference" in outcome:
                    heading = "Seed {seed}, {space} worker: {difference}".format(**outcome)
                    rerun = RERUN.format(seed=outcome["seed"], version=version)
                    reports.append("\n    ".join([heading, *outcome["turns"], rerun]))
    finally:
        if run.returncode is None:
            run.kill()
        await run.wait()
    if reports:
        pytest.fail("\n\n".join([f"{len(reports)} of {len(played)} scenarios differ", *reports]), pytrace=False)
    assert sorted(played) == sorted(seeds), "the script ended before its scenarios"
