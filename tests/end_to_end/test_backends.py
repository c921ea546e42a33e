"""Tests that the recipes in docs/authoring/backends.md run as printed, with logged-in users, against a secure cluster."""

from __future__ import annotations

import ast
import base64
import csv
import json
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from cluster.foundation.command_errors import Exit
from cluster.sync import Client, connect
from tests.cli.terminal import called, environment, finished, moot
from tests.project.code_blocks import ROOT, blocks

MANUAL = ROOT / "docs" / "authoring" / "backends.md"
SECURITY = ROOT / "docs" / "security.md"
RECIPES = blocks(MANUAL, "python")
NOTEBOOK = """
import ast, asyncio, inspect, sys

async def run():
    names = {}
    for cell in sys.argv[1:]:
        ran = eval(compile(cell, "cell", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
        if inspect.iscoroutine(ran):
            await ran

asyncio.run(run())
"""
"""Runs cells as a notebook does: inside an event loop, each with the names of those before it."""
ACCOUNTS = """
from fastapi import HTTPException

NUMBERS = {("ann", "tea"): 17, ("ben", "cake"): 18}

async def account_of(name, password):
    if (name, password) not in NUMBERS:
        raise HTTPException(401)
    return NUMBERS[name, password]
"""


STOCK = """
from moot import Command, Document, anyone, field, on

class Stock(Document, version=1):
    gate = anyone
    listing = anyone
    names: dict[str, str] = field.public()

    @on.message
    def put(self, ctx: Command, rows: dict[str, str]) -> None:
        self.names.update(rows)
"""


def recipe(name: str) -> str:
    """The sample whose docstring begins with the name of its file."""
    (found,) = [block for block in RECIPES if (ast.get_docstring(ast.parse(block)) or "").split(":")[0] == name]
    return found


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The folder of an application: a secure cluster, and shop.toml, made by the commands of the manual."""
    folder = tmp_path_factory.mktemp("shop")
    for name in ("shop.py", "views.py", "tasks.py", "load.py"):
        (folder / name).write_text(recipe(name))
    (commands,) = [block for block in blocks(SECURITY, "") if "delegate:acme" in block]
    try:
        assert moot("up", "--secure", "--nodes", "1", "--shards", "1", "--detach", cwd=folder).code == Exit.DONE
        for line in commands.splitlines():
            assert called(*shlex.split(line)[1:], cwd=folder).code == Exit.DONE, line
        with connect(context=folder / "shop.toml") as client:
            client.acting_as("17@acme").create("chat", "lobby", {"title": "Lobby", "members": ["18@acme"]})
            client.acting_as("1@acme").create("chat", "private", {"title": "Private"})
        yield folder
    finally:
        called("down", cwd=folder)


@pytest.fixture
def client(shop: Path) -> Iterator[Client]:
    with connect(context=shop / "shop.toml") as client:
        yield client


def said(client: Client, room: str) -> list[tuple[str, str]]:
    """Who said what, as account 17 sees it."""
    shown = client.acting_as("17@acme").read("chat", room).value["messages"]
    return [(each["author"], each["text"]) for each in shown.values()]


@contextmanager
def serving(folder: Path, *command: str, ready: str, times: int = 1) -> Iterator[str]:
    """Run a program until the block ends. It begins when this line was printed so often. Gives what was printed until then."""
    program = [sys.executable, *command]
    process = subprocess.Popen(program, cwd=folder, env=environment(), stdout=-1, stderr=subprocess.STDOUT, text=True)
    try:
        assert process.stdout is not None
        printed = ""
        while printed.count(ready) < times:
            line = process.stdout.readline()
            assert line, printed
            printed += line
        yield printed
    finally:
        process.terminate()
        process.communicate(timeout=60)


def asked(url: str, user: str, password: str, method: str = "GET") -> tuple[int, Any]:
    """The status and the JSON of an answer."""
    login = base64.b64encode(f"{user}:{password}".encode()).decode()
    try:
        with urlopen(Request(url, method=method, headers={"Authorization": f"Basic {login}"}), timeout=60) as answer:
            return answer.status, json.load(answer)
    except HTTPError as refused:
        with refused:
            return refused.code, json.load(refused)


@pytest.mark.extended
def test_fastapi_acts_for_the_logged_in_user(shop: Path, client: Client) -> None:
    (shop / "accounts.py").write_text(ACCOUNTS)
    command = ["-m", "uvicorn", "shop:app", "--workers", "2", "--port", "0"]
    with serving(shop, *command, ready="startup complete", times=2) as printed:
        (server,) = re.findall(r"running on (http://[\d.:]+)", printed)
        lobby, private = f"{server}/rooms/lobby", f"{server}/rooms/private"
        before = len(said(client, "lobby"))
        assert asked(lobby + "?text=tea", "ann", "tea", "POST") == (200, None)
        assert asked(lobby + "?text=cake", "ben", "cake", "POST") == (200, None)
        assert said(client, "lobby")[before:] == [("17@acme", "tea"), ("18@acme", "cake")]
        assert asked(lobby, "ann", "cake")[0] == 401
        assert asked(private + "?text=me", "ann", "tea", "POST") == (409, {"error": "Only members may do this."})
        status, shown = asked(private, "ann", "tea")
        assert (status, shown["title"], "messages" in shown) == (200, "Private", False)
        assert asked(f"{server}/rooms/none", "ann", "tea")[0] == 404
        assert asked(f"{server}/token", "ann", "cake", "POST")[0] == 401
        page = client.acting_as(token=asked(f"{server}/token", "ann", "tea", "POST")[1])
        page.send("chat", "lobby", "say", {"text": "from the page"})
        assert said(client, "lobby")[-1] == ("17@acme", "from the page")


@pytest.mark.extended
def test_django_opens_a_client_in_each_forked_worker(shop: Path, client: Client) -> None:
    shutil.copy(Path(__file__).with_name("django_workers.py"), shop)
    assert finished(shop, "django_workers.py").splitlines() == ["ann is here", "ben is here"]
    assert said(client, "lobby")[-2:] == [("17@acme", "ann is here"), ("18@acme", "ben is here")]


@pytest.mark.extended
def test_a_task_that_is_tried_again_sends_its_message_once(shop: Path, client: Client) -> None:
    client.acting_as("17@acme").create("chat", "winners", {"title": "Winners"})
    task = "import os, tasks; tasks.congratulate({!r}, 17, 'winners'); os._exit(0)"  # the queue does not hear that it is done
    for number in ("a", "a", "b"):
        finished(shop, "-c", task.format(number))
    assert said(client, "winners") == [("17@acme", "I won!")] * 2


@pytest.mark.extended
def test_a_worker_replies_to_documents_that_ask(shop: Path, client: Client) -> None:
    talk = client.acting_as("17@acme").document("assistant", "talk")
    talk.create({"assistant": "bot@acme"})
    talk.send("say", {"text": "hello"})
    worker = """import tasks
print("ready")
for ask in tasks.moot().acting_as("bot@acme").asks("assistant"):
    ask.answer(f"You said: {ask.request['prompt']}")
"""
    with serving(shop, "-uc", worker, ready="ready"), talk.watch() as watch:
        while len(turns := watch.next(timeout=60).view["turns"]) < 2 or not turns[1]["done"]:
            pass
    assert [(turn["who"], turn["text"]) for turn in turns] == [("17@acme", "hello"), ("bot@acme", "You said: hello")]


@pytest.mark.extended
def test_an_import_can_be_repeated(shop: Path, client: Client) -> None:
    with open(shop / "all.csv", "w", newline="") as file:
        csv.writer(file).writerows([("sku", "name"), *((sku, f"thing {sku}") for sku in range(52_500))])
    (shop / "stock.py").write_text(STOCK)
    assert called("space", "deploy", "stock", "stock.py", cwd=shop).code == Exit.DONE
    for _ in range(2):
        finished(shop, "load.py", "all.csv")
    parts = {key: client.read("stock", key).value["names"] for key, _ in client.list("stock")}
    assert {name for names in parts.values() for name in names.items()} == {(str(n), f"thing {n}") for n in range(52_500)}
    assert len(parts) == 53


@pytest.mark.extended
def test_tests_share_a_cluster_and_a_client(tmp_path: Path) -> None:
    """In one event loop for the session; and as the page says, in one for each module."""
    fixtures, test = recipe("conftest.py"), recipe("test_rooms.py")
    (tmp_path / "conftest.py").write_text(fixtures)
    (tmp_path / "test_rooms.py").write_text(test)
    imports, of_client = fixtures[: fixtures.index("@")], fixtures[fixtures.index("@pytest_asyncio") :]
    own = (imports + of_client + test).replace("session", "module").replace('"members"', '"others"')
    (tmp_path / "test_others.py").write_text(own)
    options = ["-p", "pytest_asyncio.plugin", "-o", "asyncio_default_fixture_loop_scope=function"]
    assert "2 passed" in finished(tmp_path, "-m", "pytest", *options)


@pytest.mark.extended
def test_notebook_cells_run_in_sequence(shop: Path) -> None:
    cell = """from moot.sync import connect

client = connect(context="shop.toml")
lobby = client.acting_as("17@acme").document("chat", "lobby")
lobby.read().value
"""
    waiting = """from moot.client import connect
async with connect(context="shop.toml") as client:
    print((await client.acting_as("17@acme").read("chat", "lobby")).value == lobby.read().value, lobby.read().value)
"""
    assert "True {'title': 'Lobby'" in finished(shop, "-c", NOTEBOOK, cell, waiting)
