"""Tests that the client programs in every release's manual work unchanged with the current client and a current node."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster.client.context_file import Context
from cluster.sync import Client, connect
from tests.cli.terminal import called, finished, moot
from tests.compatibility.programs_to_run import ALL, Programs, case
from tests.upgrade.release import ROOT

pytestmark = pytest.mark.slow

IN_CI = ("0.1.0-unpinned", "0.3.0-unpinned")
"""The releases that introduced scripts."""
STOCK = """
from cluster import Command, Document, anyone, field, on

class Stock(Document):
    gate = anyone
    names: dict[str, str] = field.public()

    @on.message
    def put(self, ctx: Command, rows: dict[str, str]) -> None:
        self.names.update(rows)
"""
FOLLOW_TITLES = """
import asyncio, sqlite3
from moot.client import connect
from titles import auctions_with, follow_titles

async def main():
    titles = sqlite3.connect(":memory:")
    async with connect(context=".moot/context.toml") as client:
        following = asyncio.create_task(follow_titles(client, titles))
        while not titles.total_changes or not auctions_with(titles, "vas"):
            done, _ = await asyncio.wait([following], timeout=0.01)
            assert not done, following.result()
        following.cancel()
    print(*auctions_with(titles, "vas"))

asyncio.run(main())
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


def quickstart(folder: Path, client: Client) -> None:
    (document,) = folder.glob("../python/quickstart_*.py")
    command(folder, f"space deploy guestbook {document}")
    command(folder, "doc create guestbook/party --as alice@acme")
    (address,) = Context.load(folder / ".moot/context.toml").addresses
    program = (folder / "quickstart.py").read_text().replace("127.0.0.1:7400", address)  # tests use free ports
    assert finished(folder, "-c", program).endswith("guests: 1\n")


def raise_prices(folder: Path, client: Client) -> None:
    command(folder, "space deploy items ../python/items.py")
    client.create("items", "tea", {"cents": 200})
    client.create("items", "gold", {"cents": str(2**63 - 1)})
    assert finished(folder, "raise_prices.py").startswith("gold: ")
    assert client.read("items", "tea").value == {"cents": 220}


def import_documents(folder: Path, client: Client) -> None:
    command(folder, "space deploy rooms ../python/rooms.py")
    rooms = {"odd": {"size": 3}, "lobby": {"lines": [{"who": "ann@acme", "text": "hello"}]}}
    (folder / "rooms.jsonl").write_text("\n".join(json.dumps({"key": key, "fields": fields}) for key, fields in rooms.items()))
    for _ in range(2):
        assert finished(folder, "import_documents.py", "rooms", "rooms.jsonl").startswith("odd: ")
    assert [line["text"] for line in client.read("rooms", "lobby").value["lines"].values()] == ["hello"]


def titles(folder: Path, client: Client) -> None:
    command(folder, "space deploy auctions ../../examples/documents/market.py")
    client.create("auctions", "a1", {"title": "A green vase"})
    assert finished(folder, "-c", FOLLOW_TITLES) == "a1\n"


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
SCRIPTS: dict[str, Check] = {
    "quickstart.py": quickstart,
    "raise_prices.py": raise_prices,
    "import_documents.py": import_documents,
    "titles.py": titles,
}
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
        for name, check in checks.items():
            if (folder / name).exists():
                check(folder, client)


def test_every_program_has_a_check() -> None:
    assert {name for programs in ALL for name in programs.names("manual/clients")} == {*SCRIPTS, *BACKENDS, "conftest.py"}


@pytest.mark.parametrize("programs", [case(each, in_ci=str(each) in IN_CI) for each in ALL])
def test_manual_scripts_still_work(programs: Programs, tmp_path: Path) -> None:
    folder = programs.unpack(tmp_path) / "manual/clients"
    with one_node(folder):
        check_all(SCRIPTS, folder, ".moot/context.toml")


@pytest.mark.extended
@pytest.mark.parametrize("programs", [each for each in ALL if BACKENDS.keys() & each.names("manual/clients")], ids=str)
def test_manual_backend_recipes_still_work(programs: Programs, tmp_path: Path) -> None:
    folder = programs.unpack(tmp_path) / "manual/clients"
    with one_node(folder, "--secure"):
        command(folder, "authority add acme --cluster")
        command(folder, "token create shop@acme --ttl 1h --context shop.toml")
        command(folder, "access grant shop@acme delegate:acme --reason test")
        with connect(context=folder / "shop.toml") as client:
            client.acting_as("17@acme").create("chat", "lobby", {"title": "Lobby", "members": ["18@acme"]})
            client.acting_as("1@acme").create("chat", "private", {"title": "Private"})
        check_all(BACKENDS, folder, "shop.toml")
