"""Tests for the npm package in Node.js and for `moot-client/worker`, against real nodes."""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from cluster.tools.local.cluster_secrets import LocalClusterSecrets
from cluster.tools.projects.npm_package import NAME, write_package
from tests.cli.terminal import called
from tests.end_to_end.clusters import kept_running
from tests.foreign.packages import install
from tests.workers import parcels

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
SHOP = Path(parcels.__file__)
PAYMENTS = "payments@acme"


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    install(HERE.parent)
    folder = tmp_path_factory.mktemp("nodejs")
    write_package(folder / "node_modules" / NAME)
    for name in ("ws", "esbuild"):
        (folder / "node_modules" / name).symlink_to(HERE.parent / "node_modules" / name)
    shutil.copy(HERE / "scenarios.mjs", folder)
    return folder


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    live = LiveCluster(tmp_path_factory.mktemp("secure") / "cluster", 1, shards=2, secure=True)
    with contextmanager(kept_running)(live, {"shop": SHOP}):
        assert (
            called("authority", "add", "acme", "--cluster", "--data", str(live.local.folder), cwd=live.local.folder).code == 0
        )
        yield live


@contextmanager
def running(*command: str | Path, **options) -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def scenario(project: Path, name: str, **settings):
    return running("node", project / "scenarios.mjs", name, json.dumps({"space": "shop", **settings}))


def succeeds(process: subprocess.Popen[str]) -> None:
    said, _ = process.communicate(timeout=90)
    assert process.returncode == 0, said


async def access(live: LiveCluster) -> dict[str, object]:
    secrets = LocalClusterSecrets(live.local)
    tokens = {who: secrets.token(who)() for who in (PAYMENTS, "ann@acme")}
    scoped = await live.ask(live.nodes[0], "CreateToken", principal=PAYMENTS, duration_ms=600_000, spaces=["other"])
    url = f"https://{live.gateways[0].address}"
    return {"url": url, "ca": secrets.authority, "tokens": {**tokens, "elsewhere": scoped.token}}


@pytest.mark.parametrize("name", ["outcomes", "concurrency", "iteration", "denied"])
async def test_a_worker_of_a_secure_cluster(secure: LiveCluster, project: Path, name: str) -> None:
    with scenario(project, name, **await access(secure)) as process:
        succeeds(process)


def test_an_older_node_is_named(project: Path) -> None:
    with scenario(project, "olderNode") as process:
        succeeds(process)


def test_a_client_without_a_websocket_names_the_missing_package(tmp_path: Path) -> None:
    write_package(tmp_path / "node_modules" / NAME)
    script = f"""
        delete globalThis.WebSocket;
        const {{ connect }} = await import("{NAME}");
        await connect({{ url: "http://127.0.0.1:9" }}).document("shop/a").read().catch((error) => console.log(error.message));
    """
    with running("node", "--input-type=module", "--eval", script, cwd=tmp_path) as process:
        assert "npm install ws" in process.communicate(timeout=60)[0]


@pytest.mark.extended
async def test_a_function_runs_once_behind_a_router_while_the_leader_is_killed(project: Path, tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", shards=1) as live:
        await live.deploy("shop", SHOP)
        (router,) = await live.start_routers(1)
        with scenario(project, "failover", url=f"http://{router.address}") as process:
            assert await asyncio.to_thread(process.stdout.readline) == "running\n"
            await live.kill(await live.leader_of("shop", "failover"))
            succeeds(process)
