"""Tests for the Yjs compactor and the backend functions in Node.js, against Yjs and real nodes."""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from cluster.tools.local.cluster_secrets import LocalClusterSecrets
from cluster.tools.projects.npm_package import NAME, write_package
from tests.cli.terminal import called
from tests.editors.nodejs.processes import running, succeeds
from tests.end_to_end.clusters import kept_running
from tests.foreign.packages import install
from tests.seeds import extended

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
MODULES = HERE.parent / "node_modules"
NOTE = HERE / "listed_note.py"
PRINCIPALS = ("ann@acme", "reader@acme", "stranger@acme", "shop@acme", "compactor@service")
REQUIRE = "--banner:js=const require = (await import('node:module')).createRequire(import.meta.url);"


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    install(HERE.parent)
    folder = tmp_path_factory.mktemp("backend")
    write_package(folder / "node_modules" / NAME)
    for name in ("ws", "yjs", "lib0"):
        (folder / "node_modules" / name).symlink_to(MODULES / name)
    for name in ("backend.mjs", "sessions.mjs", "snapshots.mjs", "usage.ts"):
        shutil.copy(HERE / name, folder)
    return folder


def moot(live: LiveCluster, command: str) -> None:
    done = called(*command.split(), cwd=live.local.folder, MOOT_CLUSTER=str(live.local.folder))
    assert done.code == 0, done.out + done.err


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    live = LiveCluster(tmp_path_factory.mktemp("secure") / "cluster", 1, shards=2, secure=True, http=True)
    with contextmanager(kept_running)(live, {"notes": NOTE}):
        for authority in ("acme", "service"):
            moot(live, f"authority add {authority} --cluster")
        moot(live, "access grant shop@acme delegate:acme --reason test")
        asyncio.run(live.start_routers(1))
        yield live


def scenario(script: Path, names: str, live: LiveCluster):
    """Run scenarios through the router."""
    secrets, router = LocalClusterSecrets(live.local), live.local.routers[0]
    tokens = {who: secrets.token(who)() for who in PRINCIPALS}
    settings = {"url": f"https://{router.address}", "httpUrl": router.url, "ca": secrets.authority, "tokens": tokens}
    return running("node", script, names, json.dumps(settings))


@pytest.mark.parametrize("seed_count", [12, extended(60)])
def test_a_snapshot_has_exactly_the_content_of_the_valid_updates(project: Path, seed_count: int) -> None:
    with running("node", project / "snapshots.mjs", str(seed_count)) as process:
        succeeds(process)


@pytest.mark.parametrize("name", ["versions", *map(extended, ["edits", "compaction", "feed", "tokens", "renewal"])])
def test_a_backend_of_a_secure_cluster(secure: LiveCluster, project: Path, name: str) -> None:
    """In CI, the test of the bundles runs most of these scenarios."""
    with scenario(project / "backend.mjs", name, secure) as process:
        succeeds(process)


def test_nothing_that_was_read_enters_a_replaced_document(secure: LiveCluster, project: Path) -> None:
    with scenario(project / "backend.mjs", "replaced", secure) as process:
        for _ in ("compactor", "edit"):
            line = process.stdout.readline()
            assert line.startswith("restore "), line + process.stdout.read()
            moot(secure, f"doc repair notes/{line.split()[1]} --back-to 1 --reason test")
            print(file=process.stdin, flush=True)
        succeeds(process)


@pytest.mark.parametrize(("suffix", "options"), [("cjs", ["--format=cjs"]), ("mjs", ["--format=esm", REQUIRE])])
def test_a_bundle_needs_no_other_file(
    secure: LiveCluster, project: Path, tmp_path: Path, suffix: str, options: list[str]
) -> None:
    bundle = tmp_path / f"bundle.{suffix}"
    esbuild = (MODULES / ".bin" / "esbuild", "--bundle", "--platform=node", f"--outfile={bundle}", *options)
    with running(*esbuild, project / "backend.mjs") as process:
        succeeds(process)
    with scenario(bundle, "edits,compaction,feed,tokens", secure) as process:
        succeeds(process)


@pytest.mark.extended
async def test_a_feed_continues_when_its_gateway_is_killed(project: Path, tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", shards=1) as live:
        await live.deploy("notes", NOTE)
        with running(
            "node", project / "backend.mjs", "failover", json.dumps({"url": f"http://{live.nodes[0].address}"})
        ) as process:
            assert await asyncio.to_thread(process.stdout.readline) == "kill\n"
            await live.kill(live.nodes[0])
            print(file=process.stdin, flush=True)
            succeeds(process)


@pytest.mark.extended
def test_the_declarations_compile(project: Path) -> None:
    options = "--noEmit --strict --target es2022 --module preserve --moduleResolution bundler usage.ts"
    with running(MODULES / ".bin" / "tsc", *options.split(), cwd=project) as process:
        succeeds(process)
