"""Tests for `ask.client` on in-process nodes."""

import asyncio
import copy
import time
from dataclasses import asdict
from functools import wraps
from pathlib import Path

import msgspec
import pytest
from moot.errors import HandlerRefused, InvalidRequest
from moot.workers import Ask, worker

from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.workers import DevelopmentWorkers
from tests.workers.studio import Studio

ARTIST = "artist@acme"
PAINTER = """
from moot.workers import Ask, worker

@worker("artist@acme")
async def paint(subject: str, ask: Ask) -> str:
    studio, data = ask.client.document(*ask.document), bytes(300_000)
    counts = [(await studio.send("draft", {"text": subject}, idempotency_key=key)).value for key in (None, None, "k", "k")]
    await studio.send("attach", {"file": await studio.upload(data)})
    file = await studio.blob((await studio.read()).value["file"]["hash"])
    return f"{counts} {file.data == data}"
"""
PAINTED = {"drafts": [f"{ARTIST}: portrait"] * 3, "result": "[1, 2, 3, 3] True"}


def ordered(function):
    studio = Studio.simulate()
    studio.workers(function)
    studio.visitor("ann@acme").order()
    return studio.visitor("ann@acme").view()


def test_a_function_sends_reads_and_transfers_files_in_a_simulation():
    exec(PAINTER, scope := {"__name__": __name__})
    assert ordered(scope["paint"]).items() >= PAINTED.items()


@pytest.mark.slow
async def test_a_function_sends_reads_and_transfers_files_in_the_development_server(tmp_path):
    (tmp_path / "studio.py").write_text(Path(__file__).with_name("studio.py").read_text())
    (tmp_path / "painter.py").write_text(PAINTER)
    node = DevelopmentNode(tmp_path / "studio.py", lambda: time.time_ns() // 1_000_000, 1)
    node.look_at_files()
    workers = DevelopmentWorkers(node, print, lambda: None)
    workers.look_at_files()
    studio = DocumentId("studio", "main")
    node.create("ann", studio, b"{}")
    node.ask(Operation(0, Kind.SEND.value, *studio, "ann@local", "order", b"{}"))
    workers.take()
    await asyncio.gather(*workers._tasks)
    view = msgspec.json.decode(node.ask(Operation(0, Kind.READ.value, *studio, "ann@local")).payload)
    assert view.items() >= PAINTED.items()


def test_errors_are_those_of_a_real_client_and_the_ask_stays_plain_data():
    @worker(ARTIST)
    async def paint(subject: str, ask: Ask) -> str:
        studio = ask.client.document(*ask.document)
        with pytest.raises(HandlerRefused, match="Empty"):
            await studio.send("draft", {"text": ""})
        with pytest.raises(InvalidRequest, match="cannot watch"):
            studio.watch()
        with pytest.raises(InvalidRequest, match="cannot watch, query"):
            await ask.client.aggregate(ask.document.space, "Totals")
        return f"{copy.deepcopy(ask) == ask} {list(asdict(ask))}"

    assert ordered(paint)["result"] == "True ['id', 'document', 'deadline', 'attempt']"


def test_an_async_undo_has_a_client_and_a_synchronous_function_has_none():
    @worker(ARTIST)
    def paint(subject: str, ask: Ask) -> int:
        with pytest.raises(RuntimeError, match="only in an `async` function"):
            ask.client  # noqa: B018
        return 1  # the document expects a string

    @paint.undo
    async def erase(answer: int, subject: str, ask: Ask) -> None:
        await ask.client.send(*ask.document, "draft", {"text": "erased"})

    assert ordered(paint)["drafts"] == [f"{ARTIST}: erased"]


def test_an_async_function_behind_a_plain_decorator_is_awaited_and_has_a_client():
    async def paint(subject: str, ask: Ask) -> str:
        return str((await ask.client.send(*ask.document, "draft", {"text": subject})).value)

    assert ordered(worker(ARTIST)(wraps(paint)(lambda *arguments: paint(*arguments))))["result"] == "1"


def test_a_decorator_may_run_an_async_function_on_a_loop_of_its_own():
    async def paint(subject: str) -> str:
        return subject

    assert ordered(worker(ARTIST)(wraps(paint)(lambda subject: asyncio.run(paint(subject)))))["result"] == "portrait"
