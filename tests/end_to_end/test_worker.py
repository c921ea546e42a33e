"""Tests for `moot worker` against a real cluster whose leader is killed."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.client import connect
from cluster.tools.local.local_cluster import LocalCluster, environment_of_children
from tests.cli.terminal import called, environment
from tests.workers import crashes, parcels

ROOT = Path(__file__).parents[2]
WORKERS = """
    import time
    from pathlib import Path
    from moot.workers import Ask, Backoff, Final, worker
    from shop import Order, Receipt

    LOG = Path(__file__).with_name("log.txt")

    @worker("payments@acme", retry=Backoff(first=0.1, most=0.2))
    def charge(order: Order, ask: Ask) -> Receipt:
        with LOG.open("a") as log:
            log.write(f"{order.cents}\\n")
        if order.cents == 13:
            raise Final("card refused")
        if order.cents == 14 and ask.attempt == 1:
            raise ConnectionError("the provider is down")
        if order.cents == 15:
            time.sleep(1.5)
        return Receipt(str(order.cents))
"""


def project(folder: Path) -> Path:
    """A package with a document, and with workers, which are not deployed."""
    shop = folder / "shop"
    shop.mkdir()
    (shop / "__init__.py").write_text(Path(parcels.__file__).read_text().replace("public(2)", "public(9)"))
    (shop / "workers.py").write_text("\n".join(line[4:] for line in WORKERS.splitlines()))
    return shop


@contextmanager
def working(live: LiveCluster, shop: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    variables = environment_of_children()
    variables["PYTHONPATH"] += os.pathsep + str(ROOT / "deploy" / "checkout")
    addresses = [option for address in live.addresses for option in ("--address", address)]
    command = [sys.executable, "-m", "cluster", "worker", str(shop), *addresses, *options]
    process = subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == "shop.workers.charge answers Order for payments@acme in shop\n"
        yield process
    finally:
        process.kill()
        process.communicate()


@pytest.mark.extended
async def test_workers_answer_while_the_leader_is_killed_and_finish_started_work(live: LiveCluster, tmp_path: Path) -> None:
    shop = project(tmp_path)
    await live.deploy("shop", shop)
    async with live.client(principal="ann@acme") as ann:
        await ann.create("shop", "a")

        async def log(count: int) -> list[str]:
            async def probe() -> Any:
                found = (await ann.read("shop", "a")).value["log"]
                return found if len(found) >= count else None

            return await until(probe, f"{count} answers")

        async def began(cents: int) -> bool:
            return str(cents) in (shop / "log.txt").read_text().splitlines()

        with working(live, shop, "--processes", "2") as process:
            for cents in (1, 13, 14):
                await ann.send("shop", "a", "buy", {"cents": cents})
            assert sorted(await log(3)) == ["1", "14", "unpaid: card refused"]
            await live.kill(await live.leader_of("shop", "a"))
            for cents in (2, 3):
                await ann.send("shop", "a", "buy", {"cents": cents})
            assert sorted((await log(5))[3:]) == ["2", "3"]
            await ann.send("shop", "a", "buy", {"cents": 15})
            await until(lambda: began(15), "the function")
            process.send_signal(signal.SIGTERM)
            told, _ = process.communicate(timeout=30)
            assert process.returncode == 0
            assert "attempt 1, retrying in 0.1 s\n    Traceback" in told
            assert (await log(6))[5] == "15", "what had begun was answered"
        await ann.send("shop", "a", "buy", {"cents": 4})
        with working(live, shop):
            assert (await log(7))[6] == "4"


@pytest.mark.extended
def test_moot_up_runs_the_projects_workers_and_reports_why_they_cannot_answer(tmp_path: Path) -> None:
    project(tmp_path)
    (tmp_path / "pyproject.toml").write_text('[tool.moot]\ndocument = "shop"\n')
    local = LocalCluster.create(tmp_path / ".moot", 1, shards=1)

    async def bought() -> Any:
        async with connect(context=local.context_path, principal="ann@acme") as ann:
            await ann.create("shop", "a")
            await ann.send("shop", "a", "buy", {"cents": 5})

            async def log() -> Any:
                return (await ann.read("shop", "a")).value["log"]

            return await until(log, "the answer")

    command = [sys.executable, "-m", "cluster", "up", "--json"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment(), stdout=subprocess.PIPE, text=True) as running:
        try:
            assert running.stdout is not None
            lines = map(json.loads, running.stdout)
            assert next(lines)["healthy"]
            assert next(lines) == {"worker": "shop.workers.charge answers Order for payments@acme in shop"}
            assert next(lines)["worker"].startswith("shop is not deployed yet")
            assert called("space", "deploy", "shop", ".", cwd=tmp_path).code == 0
            assert asyncio.run(bought()) == ["5"]
            assert "workers  do not run with --detach" in called("up", "--detach", cwd=tmp_path).out
        finally:
            running.terminate()
    assert running.returncode == 0


CRASHING = """
import asyncio, os, signal
from datetime import timedelta
from pathlib import Path
from moot.workers import Ask, worker
from shop import Order, Receipt

@worker("payments@acme", within=timedelta(seconds=1))
async def charge(order: Order) -> Receipt:
    if not order.cents:
        os.kill(os.getpid(), signal.SIGKILL)
    await asyncio.sleep(0.1)
    return Receipt(str(order.cents))

@charge.undo
def refund(receipt: Receipt | None, order: Order, ask: Ask) -> None:
    Path(__file__).with_name(f"undone-{order.cents}").touch()
"""


async def test_an_ask_that_kills_its_process_fails_at_its_limit_and_the_others_are_answered(tmp_path: Path) -> None:
    shop = project(tmp_path)
    (shop / "workers.py").write_text(CRASHING)
    async with LiveCluster(tmp_path / "cluster", 1, shards=2) as live:
        await live.deploy("shop", shop)
        await crashes.place_orders(live)
        with working(live, shop, "--reload"):  # which starts a supervisor
            await crashes.check_outcomes(live, shop)
