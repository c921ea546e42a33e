"""Generated editing sessions on a secure cluster of three nodes. session.mjs has their steps and invariants.

`EDITOR_SEEDS=7,8` selects seeds. A seed determines the steps, but not their timing, so a failure may need several runs.
"""

import asyncio
import json
import os
import shutil
from asyncio.subprocess import PIPE
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, patient_client
from cluster.client.worker_runner import WorkerPool
from cluster.tools.projects.npm_package import NAME, write_package
from cluster.yjs import compactor
from tests.documents.typescript.project import needs_node
from tests.editors.generated.backend import administer, serving
from tests.foreign import packages
from tests.seeds import at_both_sizes, first_seed

pytestmark = needs_node

HERE = Path(__file__).parent
SPACES = ("nodejs", "nodejs", "nodejs", "python")
"""A seed selects one of these. Each space is named after its compactor."""
SEEDS_IN_SAMPLE, SEEDS_IN_FULL = len(SPACES), 48
SESSIONS_AT_ONCE = 12
STOP_TIMEOUT_S = 60
RERUN = "EDITOR_SEEDS={seed} .venv/bin/pytest tests/editors/generated -k sample"


@pytest.fixture
def project(tmp_path):
    """The scripts, with the locked packages and this repository's npm package."""
    folder = tmp_path / "project"
    packages.install(HERE.parent)
    write_package(folder / "node_modules" / NAME)
    for installed in (HERE.parent / "node_modules").iterdir():
        (folder / "node_modules" / installed.name).symlink_to(installed)
    for script in HERE.glob("*.mjs"):
        shutil.copy(script, folder)
    return folder


@pytest.fixture
async def site(tmp_path):
    """The addresses of a cluster with the Python compactor, and of its backend."""
    async with LiveCluster(tmp_path / "data", shards=1, secure=True) as live:
        for space in dict.fromkeys(SPACES):
            await live.deploy(space, HERE / "note.py")
        for name in ("acme", "service"):
            await administer(live, "AddAuthority", name=name)
        issued = await administer(live, "CreateToken", principal="compactor@service", duration_ms=3_600_000)
        async with (
            patient_client(live.addresses, {"token": issued.token, "ca": issued.authority}) as client,
            serving(live, client) as backend,
        ):
            workers = WorkerPool(SESSIONS_AT_ONCE, print)
            workers.serve(client, "python", [compactor])
            yield {"nodes": [f"https://{address}" for address in live.addresses], "ca": issued.authority, "backend": backend}
            await workers.stop(STOP_TIMEOUT_S)


@pytest.mark.extended
@at_both_sizes
async def test_what_editors_enter_is_stored_and_shown_unchanged(project, site, in_full):
    seeds = [int(seed) for seed in os.environ.get("EDITOR_SEEDS", "").split(",") if seed]
    seeds = seeds or range(first_seed(), first_seed() + (SEEDS_IN_FULL if in_full else SEEDS_IN_SAMPLE))
    sessions = [{"seed": seed, "space": SPACES[seed % len(SPACES)]} for seed in seeds]
    job = json.dumps({"site": site, "sessions": sessions, "atOnce": SESSIONS_AT_ONCE})
    run = await asyncio.create_subprocess_exec("node", "--expose-gc", "run.mjs", job, cwd=project, stdout=PIPE)
    passed, reports = [], []
    try:
        async for line in run.stdout:
            match json.loads(line):
                case {"seed": seed, "fault": fault, "steps": steps}:
                    reports.append("\n    ".join([f"Seed {seed}: {fault}", *steps, RERUN.format(seed=seed)]))
                    print(reports[-1], flush=True)  # in case the test times out
                case {"seed": seed}:
                    passed.append(seed)
                    print(f"Seed {seed} passed", flush=True)
    finally:
        if run.returncode is None:
            run.kill()
        await run.wait()
    if reports:
        pytest.fail("\n\n".join(reports), pytrace=False)
    assert sorted(passed) == sorted(seeds), "the script ended before its sessions"
