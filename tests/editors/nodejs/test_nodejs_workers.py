"""Tests for the npm package in Node.js and for `moot-client/worker`, against real nodes."""

from __future__ import annotations

import asyncio
import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from cluster.cli.local.project_workers import has_workers
from cluster.client.context_file import Context
from cluster.documents.deploy.bundle import from_path
from cluster.tools.local.cluster_secrets import LocalClusterSecrets
from cluster.tools.projects.npm_package import NAME, write_package
from tests.cli.terminal import called, environment
from tests.editors.nodejs.processes import running, succeeds
from tests.end_to_end.clusters import kept_running
from tests.foreign.packages import install
from tests.seeds import extended
from tests.workers import crashes, parcels

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
SHOP = Path(parcels.__file__)
PAYMENTS = "payments@acme"
WORKERS = """
import { worker } from "moot-client/worker";
import { prefix } from "./prefix";

export const charge = worker("payments@acme", async ({ cents }: { cents: number }, ask) => {
  if (cents === 13 && ask.attempt === 1) process.exit(7);
  if (cents === 15) {
    console.log("running");
    while (!(await ask.client.document("shop/signal").read().catch(() => false)));
  }
  return { number: prefix + cents };
});
"""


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


def scenario(project: Path, name: str, **settings):
    return running("node", project / "scenarios.mjs", name, json.dumps({"space": "shop", **settings}))


async def access(live: LiveCluster) -> dict[str, object]:
    secrets = LocalClusterSecrets(live.local)
    tokens = {who: secrets.token(who)() for who in (PAYMENTS, "ann@acme")}
    scoped = await live.ask(live.nodes[0], "CreateToken", principal=PAYMENTS, duration_ms=600_000, spaces=["other"])
    url = f"https://{live.gateways[0].address}"
    return {"url": url, "ca": secrets.authority, "tokens": {**tokens, "elsewhere": scoped.token}}


@pytest.mark.parametrize("name", ["outcomes", extended("concurrency"), extended("iteration"), "denied"])
async def test_a_worker_of_a_secure_cluster(secure: LiveCluster, project: Path, name: str) -> None:
    with scenario(project, name, **await access(secure)) as process:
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


@pytest.mark.parametrize(("token", "output"), [('"text"', "must be a function"), ("() => { throw Error('none') }", "closed")])
def test_an_unusable_token_does_not_crash_the_client(tmp_path: Path, token: str, output: str) -> None:
    write_package(tmp_path / "node_modules" / NAME)
    script = f"""
        import {{ connect }} from "{NAME}";
        try {{
          connect({{ url: "http://127.0.0.1:9", token: {token}, WebSocket: class {{}} }}).close();
          setImmediate(() => console.log("closed"));
        }} catch (error) {{
          console.log(error.message);
        }}
    """
    with running("node", "--input-type=module", "--eval", script, cwd=tmp_path) as process:
        assert output in process.communicate(timeout=60)[0]


@pytest.mark.extended
async def test_a_function_runs_once_behind_a_router_while_the_leader_is_killed(project: Path, tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", shards=1) as live:
        await live.deploy("shop", SHOP)
        (router,) = await live.start_routers(1)
        with scenario(project, "failover", url=f"http://{router.address}") as process:
            assert await asyncio.to_thread(process.stdout.readline) == "running\n"
            await live.kill(await live.leader_of("shop", "failover"))
            succeeds(process)


@pytest.fixture
def shop(project: Path, request: pytest.FixtureRequest) -> Path:
    """A Python document with a workers.ts."""
    folder = project / request.node.name
    folder.mkdir()
    shutil.copy(SHOP, folder / "shop.py")
    (folder / "pyproject.toml").write_text('[tool.moot]\ndocument = "shop.py"\n')
    (folder / "workers.ts").write_text(WORKERS)
    (folder / "prefix.ts").write_text('export const prefix: string = "a";')
    return folder


def moot(folder: Path, *arguments: str):
    return running(sys.executable, "-m", "cluster", *arguments, cwd=folder, env=environment())


def line_with(text: str, process: subprocess.Popen[str]) -> str:
    lines = []
    for line in process.stdout:
        if text in line:
            return line
        lines.append(line)
    pytest.fail("".join(lines))


def test_moot_up_finds_a_workers_file_and_a_deployment_omits_it(shop: Path) -> None:
    assert has_workers(shop)
    (shop / "pyproject.toml").unlink()
    (shop / "shop.py").rename(shop / "__init__.py")
    assert [Path(name).name for name, _ in from_path(shop).files] == ["__init__.py", "prefix.ts"]


@pytest.mark.extended
def test_the_workers_file_has_valid_types(shop: Path) -> None:
    with (shop / "workers.ts").open("a") as file:
        file.write("""
            declare const process: { exit(code: number): never };
            // @ts-expect-error: undo may receive no answer
            worker("a@b", (cents: number) => ({ cents }), { undo: (receipt) => receipt.cents });
        """)
    compiler = HERE.parent / "node_modules" / ".bin" / "tsc"
    options = "--noEmit --strict --target es2022 --module preserve --moduleResolution bundler workers.ts"
    with running(compiler, *options.split(), cwd=shop) as process:
        succeeds(process)


@pytest.mark.extended
async def test_moot_worker_replaces_a_crashed_process_and_finishes_started_work(secure: LiveCluster, shop: Path) -> None:
    settings = await access(secure)
    with moot(shop, "worker", ".", "--data", str(secure.local.folder)) as process:
        assert line_with("answers", process) == f"charge answers requests for {PAYMENTS} in shop\n"
        with scenario(shop.parent, "purchase", key="crash", cents=13, expected="a13", **settings) as buyer:
            succeeds(buyer)
        line_with("exit code 7", process)
        async with secure.client() as client:
            document = client.document("shop", "stop")
            await document.create()
            await document.send("buy", {"cents": 15})
            line_with("running", process)
            process.send_signal(signal.SIGTERM)
            await client.document("shop", "signal").create()
            succeeds(process)
            assert (await document.read()).value["log"] == ["a15"]


async def test_moot_worker_trusts_the_system_store_if_its_context_lists_no_ca(
    secure: LiveCluster, shop: Path, tmp_path: Path, monkeypatch
) -> None:
    settings, store, context = await access(secure), tmp_path / "store.pem", tmp_path / "worker.toml"
    store.write_text(settings["ca"])
    monkeypatch.setenv("SSL_CERT_FILE", str(store))
    Context((secure.gateways[0].address,), "", settings["tokens"][PAYMENTS]).save(context)

    with moot(shop, "worker", ".", "--context", str(context)) as process:
        line_with("answers", process)
        with scenario(shop.parent, "purchase", key="trust", cents=1, expected="a1", **settings) as buyer:
            succeeds(buyer)
        process.send_signal(signal.SIGTERM)
        succeeds(process)


CRASHING = """
import { writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { worker } from "moot-client/worker";

export const charge = worker("payments@acme", async ({ cents }) => {
  if (!cents) process.kill(process.pid, "SIGKILL");
  return sleep(100, { number: `${cents}` });
}, { withinMs: 1000, undo: (_, { cents }) => writeFileSync(`undone-${cents}`, "") });
"""


@pytest.mark.extended
async def test_an_ask_that_kills_its_process_fails_at_its_limit_and_the_others_are_answered(shop: Path, tmp_path: Path) -> None:
    (shop / "workers.ts").write_text(CRASHING)
    async with LiveCluster(tmp_path / "cluster", 1, shards=2) as live:
        await live.deploy("shop", SHOP)
        await crashes.place_orders(live)
        with moot(shop, "worker", ".", "--address", live.addresses[0]):
            await crashes.check_outcomes(live, shop)


@pytest.mark.extended
async def test_each_module_of_a_worker_has_its_own_import_meta(secure: LiveCluster, shop: Path) -> None:
    module = await asyncio.to_thread(shop.resolve) / "mail" / "render.ts"
    module.parent.mkdir()
    module.write_text("""
        const { url }: { url: string } = import.meta;
        console.log("meta", JSON.stringify([url, import.meta.dirname, import.meta.resolve("./a.txt"), "import.meta.url"]));
    """)
    (shop / "workers.ts").write_text(f'import "./mail/render";{WORKERS}')
    with moot(shop, "worker", ".", "--data", str(secure.local.folder)) as process:
        found = json.loads(line_with("meta", process).removeprefix("meta"))
    assert found == [module.as_uri(), str(module.parent), module.with_name("a.txt").as_uri(), "import.meta.url"]


@pytest.mark.extended
def test_moot_dev_runs_the_file_again_after_each_save(shop: Path) -> None:
    with moot(shop, "dev", ".", "--port", "0", "--json") as process:
        url = json.loads(line_with('"url"', process))["url"].partition("/?")[0]
        for prefix in "ab":
            line_with(f"charge answers for {PAYMENTS}", process)
            with scenario(shop.parent, "purchase", url=url, key=prefix, cents=1, expected=f"{prefix}1") as buyer:
                succeeds(buyer)
            (shop / "prefix.ts").write_text("export const prefix = ;")
            assert "prefix.ts:1" in line_with("cannot load the worker functions", process)
            (shop / "prefix.ts").write_text('export const prefix = "b";')
        process.send_signal(signal.SIGINT)
        succeeds(process)
