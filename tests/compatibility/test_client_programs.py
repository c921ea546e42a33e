"""Tests that the client programs in the last release's manual work unchanged with the current client and a current node."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster.sync import Client, connect
from tests.cli.terminal import called, finished, moot
from tests.compatibility.programs_to_run import names, unpack
from tests.upgrade.release import ROOT

pytestmark = pytest.mark.slow

STOCK = """
from moot import Command, Document, anyone, field, on

class Stock(Document):
    gate = anyone
    names: dict[str, str] = field.public()

    @on.message
    def put(self, ctx: Command, rows: dict[str, str]) -> None:
        self.names.update(rows)
"""
CALL_SHOP = """
import asyncio
from fastapi.security import HTTPBasicCredentials
from starlette.requests import Request
import shop

async def main():
    async with shop.lifespan(shop.app):
        request = Request({"type": "http", "app": shop.app})
        user = await shop.client_of_user(request, HTTPBasicCredentials(username="ann", password="tea"))
        await shop.say(user, "lobby", "from FastAPI")
        print((await shop.show(user, "lobby"))["title"])

asyncio.run(main())
"""


def command(folder: Path, line: str) -> None:
    done = called(*line.split(), cwd=folder)
    assert done.code == 0, done.err


@contextmanager
def one_node(folder: Path, *options: str) -> Iterator[None]:
    try:
        started = moot("up", "--nodes", "1", "--shards", "1", "--detach", *options, cwd=folder)
        assert started.code == 0, started.err
        yield
    finally:
        called("down", cwd=folder)


def last_said(client: Client) -> tuple[str, str]:
    *_, message = client.acting_as("17@acme").read("chat", "lobby").value["messages"].values()
    return message["author"], message["text"]


def raise_prices(folder: Path, client: Client) -> None:
    command(folder, "space deploy items ../python/items.py")
    client.create("items", "tea", {"cents": 200})
    client.create("items", "gold", {"cents": str(2**63 - 1)})
    assert finished(folder, "raise_prices.py").startswith("gold: ")
    assert client.read("items", "tea").value == {"cents": 220}


def shop(folder: Path, client: Client) -> None:
    (folder / "accounts.py").write_text("async def account_of(name, password):\n    return 17\n")
    assert finished(folder, "-c", CALL_SHOP) == "Lobby\n"
    assert last_said(client) == ("17@acme", "from FastAPI")


def views(folder: Path, client: Client) -> None:
    shutil.copy(ROOT / "tests/end_to_end/django_workers.py", folder)
    finished(folder, "django_workers.py")
    assert last_said(client) == ("18@acme", "ben is here")


def tasks(folder: Path, client: Client) -> None:
    finished(folder, "-c", "import tasks; tasks.congratulate('a', 17, 'lobby')")
    assert last_said(client) == ("17@acme", "I won!")


def load(folder: Path, client: Client) -> None:
    (folder / "stock.py").write_text(STOCK)
    command(folder, "space deploy stock stock.py")
    (folder / "all.csv").write_text("sku,name\n1,tea\n1001,cake\n")
    finished(folder, "load.py", "all.csv")
    assert [client.read("stock", key).value["names"] for key in "01"] == [{"1": "tea"}, {"1001": "cake"}]


def pytest_recipe(folder: Path, client: Client) -> None:
    """The recipe's fixture starts its own cluster."""
    options = ["-p", "pytest_asyncio.plugin", "-o", "asyncio_default_fixture_loop_scope=function"]
    assert "1 passed" in finished(folder, "-m", "pytest", "--rootdir=.", *options)


Check = Callable[[Path, Client], None]
SCRIPTS: dict[str, Check] = {"raise_prices.py": raise_prices}
"""The check for each program that uses a plain cluster."""
BACKENDS: dict[str, Check] = {
    "shop.py": shop,
    "views.py": views,
    "tasks.py": tasks,
    "load.py": load,
    "test_rooms.py": pytest_recipe,
}
"""The check for each recipe for backends, which act on behalf of users in a secure cluster."""


def check_all(checks: dict[str, Check], folder: Path, context: str) -> None:
    with connect(context=folder / context) as client:
        for check in checks.values():
            check(folder, client)


def test_every_program_has_a_check() -> None:
    assert {*names("manual/clients")} == {*SCRIPTS, *BACKENDS, "conftest.py"}


def test_manual_scripts_still_work(tmp_path: Path) -> None:
    folder = unpack(tmp_path) / "manual/clients"
    with one_node(folder):
        check_all(SCRIPTS, folder, ".moot/context.toml")


@pytest.mark.extended
def test_manual_backend_recipes_still_work(tmp_path: Path) -> None:
    folder = unpack(tmp_path) / "manual/clients"
    with one_node(folder, "--secure"):
        command(folder, "authority add acme --cluster")
        command(folder, "token create shop@acme --ttl 1h --context shop.toml")
        command(folder, "access grant shop@acme delegate:acme --reason test")
        with connect(context=folder / "shop.toml") as client:
            client.acting_as("17@acme").create("chat", "lobby", {"title": "Lobby", "members": ["18@acme"]})
            client.acting_as("1@acme").create("chat", "private", {"title": "Private"})
        check_all(BACKENDS, folder, "shop.toml")
