"""Tests that the synchronous client behaves as users of other synchronous clients expect."""

from __future__ import annotations

import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TypedDict

import pytest

from cluster import client as asynchronous
from cluster import sync
from cluster.client import make_sync
from cluster.client.blocking import BackgroundLoop
from cluster.errors import InvalidName, OutcomeUnknown, Unavailable, UnknownDocument
from cluster.ids import Position
from cluster.sync import Client, Handle, WrongLoop, connect
from tests.client.cluster_of_gateways import Gateways, gateways
from tests.listening import TIMEOUT_S

ALICE = "alice@acme"


@pytest.fixture
def cluster() -> Iterator[Gateways]:
    """A gateway in another thread."""
    background = BackgroundLoop()
    yield background.wait(background.enter(gateways()))
    background.end()


@pytest.fixture
def client(cluster: Gateways) -> Iterator[Client]:
    with connect(cluster.addresses[0], principal=ALICE) as client:
        client.create("text", "a")
        yield client


def until(condition: Callable[[], bool]) -> None:
    """Wait for what another thread does."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "the condition did not come true in time"
        time.sleep(0.005)


def test_signatures_and_docstrings_match_the_asyncio_client() -> None:
    made = make_sync.generate()
    assert make_sync.MADE.read_text() == made, "write it anew: python -m cluster.client.make_sync"
    assert re.findall(r".*(?:async with|async for|await\b).*", made) == []


def test_the_sync_client_has_the_whole_api_of_the_asyncio_client() -> None:
    assert set(asynchronous.__all__) - set(sync.__all__) == {"Asks"}, "an iterator here"
    inside = {"additions", "begin_adding", "check_use", "issue_checked", "put", "refuse", "end"}
    for name in make_sync.BASES:
        wanted = {each for each in dir(getattr(asynchronous, name)) if not each.startswith("_")}
        assert wanted - inside <= set(dir(getattr(sync, name))), name


def test_each_call_blocks_and_returns_or_raises_as_with_asyncio(client: Client) -> None:
    document = client.document("text", "a")
    assert document.send("echo", {"n": 1}).value == {"n": 1}
    pending = [document.send_nowait("echo", b"%d" % number) for number in range(20)]
    assert [each.result().position.index for each in pending] == list(range(3, 23))
    assert pending[0].done()
    assert document.read().value["count"] == 21
    assert list(client.list("text")) == [("a", Position(1, 22))]
    assert client.aggregate("text", "all").complete
    assert client.find("text", "Text.all").rows == []
    assert str(document.id) == "text/a"
    with pytest.raises(UnknownDocument):
        client.read("text", "b")
    with pytest.raises(InvalidName):
        client.document("Text", "b")
    document.delete()


def test_many_threads_use_one_client_for_many_users(cluster: Gateways, client: Client) -> None:
    def work(number: int) -> int:
        return client.acting_as(f"u{number % 8}@acme").document("text", "a").send("echo", b"1").position.index

    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(work, range(200))) == list(range(2, 202))
    assert {operation.principal for operation in cluster.backend.seen} == {f"u{number}@acme" for number in range(8)}


def test_a_watch_is_an_iterator_that_can_have_a_time_limit(cluster: Gateways, client: Client) -> None:
    with client.watch("text", "a") as watch:
        assert next(watch).view == watch.view == {"count": 0, "last": None}
        with pytest.raises(TimeoutError):
            watch.next(timeout=0.01)
        client.send("text", "a", "echo", b"7")
        assert watch.next(timeout=TIMEOUT_S).view["last"] == 7
        threading.Timer(0.05, watch.close).start()
        assert list(watch) == [], "whoever closes it ends the iteration"
    until(lambda: not cluster.backend.documents["text", "a"].watchers)


def test_a_timeout_loses_no_update_of_a_watch(client: Client) -> None:
    """The client's thread may receive an update after the caller has stopped waiting."""
    with client.watch("text", "a") as watch:
        next(watch)
        for number in range(5):
            client.send("text", "a", "echo", b"%d" % number)
            until(lambda: watch.behind == 1)
            try:
                change = watch.next(timeout=0)
            except TimeoutError:
                change = watch.next(timeout=TIMEOUT_S)
            assert change.view["last"] == number


def test_an_abandoned_iterator_is_closed(cluster: Gateways, client: Client) -> None:
    for change in client.watch("text", "a"):
        assert change.reset
        break
    del change
    for number in range(5):
        client.create("text", f"b{number}")
    for _ in client.list("text", page_size=1):
        break
    until(lambda: not cluster.backend.documents["text", "a"].watchers)


def test_a_client_is_closed_by_its_with_block_by_close_or_when_unreferenced(cluster: Gateways) -> None:
    def sessions() -> int:
        return len(cluster.running[0].clients)

    with connect(cluster.addresses[0], principal=ALICE) as client:
        client.create("text", "a")
        user = client.acting_as("ann@acme")
        user.read("text", "a")
        user.close()
        assert user.read("text", "a").value["count"] == 0, "it ends with the one that made it"
        cluster.backend.mute = True
        before = cluster.backend.submitted
        pending = client.send_nowait("text", "a", "echo")
        until(lambda: cluster.backend.submitted > before)
    with pytest.raises(OutcomeUnknown):
        pending.result()
    cluster.backend.mute = False
    for closed in (client, user):
        with pytest.raises(Unavailable, match="the client was closed"):
            closed.read("text", "a")
    client.close()
    until(lambda: sessions() == 0)

    document = connect(cluster.addresses[0], principal=ALICE).document("text", "a")
    assert document.read().value["count"] == 0, "the document keeps the client"
    assert sessions() == 1
    del document
    until(lambda: sessions() == 0)


def test_a_callback_cannot_block_on_its_own_client(client: Client) -> None:
    """It would wait for ever."""
    with pytest.raises(WrongLoop, match="blocking call"):
        client._call(lambda: client.read("text", "a"))


class EchoView(TypedDict):
    count: int
    last: int | None


class Echoes(Handle[EchoView]):
    """As `moot space schema NAME --format python-sync` writes it."""

    view_type = EchoView

    def echo(self, *, n: int) -> int:
        answer: int = self._send("echo", {"n": n})["n"]
        return answer


def test_a_generated_client_converts_values(client: Client) -> None:
    echoes = Echoes(client.document("text", "a"))
    assert echoes.echo(n=3) == 3
    assert echoes.document.send("echo", b"4").value == 4
    with echoes.watch() as watch:
        assert next(watch) == echoes.read() == {"count": 2, "last": 4}
        with pytest.raises(TimeoutError):
            watch.next(timeout=0.01)


BEGIN = """
import atexit, logging, os, signal, sys, threading
from cluster.sync import ForkedProcess, connect
# In development mode, asyncio reports every callback that takes 0.1 s, which depends on the machine's load.
logging.getLogger("asyncio").addFilter(lambda record: record.msg != "Executing %s took %.3f seconds")
client = connect(sys.argv[1], principal="alice@acme")
document = client.document("text", "a")
"""
ENDINGS = {
    "never closed": ("document.create(); watch = document.watch(); print(next(watch).view['count'])", ["0"], 0),
    "at exit": ("document.create()\natexit.register(lambda: print(document.send('echo', b'1').value))", ["1"], 0),
    "the end of a block": ("with client: sys.exit(3)", [], 3),
    "a thread that still works": (
        "document.create()\nthreading.Thread(target=lambda: print(document.send('echo', b'5').value)).start()",
        ["5"],
        0,
    ),
    "Ctrl-C": (
        "document.create(); watch = document.watch(); next(watch)\n"
        "try:\n"
        "    threading.Timer(0.1, os.kill, (os.getpid(), signal.SIGINT)).start()\n"
        "    next(watch)\n"
        "except KeyboardInterrupt: print('interrupted')\n"
        "print(document.send('echo', b'2').value, next(watch).view['last'])",
        ["interrupted", "2 2"],
        0,
    ),
    "a fork": (
        "document.create()\n"
        "if not (child := os.fork()):\n"
        "    try: document.read()\n"
        "    except ForkedProcess: print('refused')\n"
        "    client.close()\n"
        "    with connect(sys.argv[1], principal='alice@acme') as own: print(own.read('text', 'a').value['count'])\n"
        "    sys.exit(4)\n"
        "print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), document.read().value['count'])",
        ["refused", "0", "4 0"],
        0,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("ending", ENDINGS)
def test_a_process_exits_promptly_and_silently(cluster: Gateways, ending: str) -> None:
    script, output, code = ENDINGS[ending]
    strictly = ["-X", "dev", "-W", "error", "-W", "ignore::DeprecationWarning"]  # of forks beside threads, since Python 3.12
    command = [sys.executable, *strictly, "-u", "-c", BEGIN + script, cluster.addresses[0]]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert (done.stdout.splitlines(), done.stderr, done.returncode) == (output, "", code)
