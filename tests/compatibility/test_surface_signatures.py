"""Tests that the calls which only earlier releases made still do what they did. test_surface.py checks only that they bind."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cluster import Command, Principal, Random
from cluster.client import Ask, Asks, Change, TextEditor, Watch, connect
from cluster.errors import InvalidArguments, UnknownDocument
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta
from cluster.ids import Position
from cluster.replay.shadow import Difference
from cluster.router import Gateway
from cluster.simulate import load
from cluster.v1 import documents_pb2 as wire
from tests.router.ask_backend import Parts


def by_position(function, **arguments):
    return function(*arguments.values())


def by_name(function, **arguments):
    return function(**arguments)


pytestmark = pytest.mark.parametrize("call", [by_position, by_name])


class Notes:
    """A document whose text `body` changes when the test says so."""

    def __init__(self):
        self.changes = asyncio.Queue()
        self.send = AsyncMock(return_value=SimpleNamespace(position=Position(1, 3)))

    @asynccontextmanager
    async def watch(self):
        async def changes():
            while True:
                yield await self.changes.get()

        yield changes()

    def splice(self, index, text, at, insert):
        patch = [{"op": "splice", "path": "/body", "at": at, "delete": 0, "insert": insert}]
        self.changes.put_nowait(Change(Position(1, index), {"body": text}, patch))


@pytest.mark.parametrize(
    "arguments",
    [{"field": "body", "channel": "write"}, {"path": ["body"], "channel": "write", "parameters": {"card": "a"}}],
    ids=["0.1", "0.3"],
)
async def test_an_editor_that_is_given_a_channel_sends_edits_to_it(call, arguments):
    notes, remote = Notes(), []
    notes.changes.put_nowait(Change(Position(1, 1), {"body": "tea"}, None))

    async def send(channel, edit):
        notes.splice(3, "steam", 4, "m")
        return notes.send.return_value

    notes.send.side_effect = send
    async with call(TextEditor, document=notes, **arguments, on_change=remote.extend) as editor:
        notes.splice(2, "stea", 0, "s")
        await editor.reached(2)
        editor.insert(4, "m")
    edit = {**arguments.get("parameters", {}), "patches": [{"at": 4, "delete": 0, "insert": "m"}], "base": 2}
    notes.send.assert_awaited_once_with("write", edit)
    assert (editor.text, remote) == ("steam", [(0, 0, "s")])


async def test_the_number_of_arguments_decides_how_an_ask_is_finished(call):
    finish = Mock()
    ask = call(Ask, leased=wire.LeasedAsk(request=b"1"), answer=AsyncMock(), refuse=None, finish=finish)
    ask.release()
    finish.assert_called_once_with(ask, 0)


async def test_the_third_argument_of_asks_is_refuse_unless_it_is_the_space(call):
    asks = call(Asks, connection=Mock(), answer=AsyncMock(), refuse=None, space="shop", take=3, lease=timedelta(seconds=1))
    assert (asks._opening.open.space, asks._opening.open.take) == ("shop", 3)


async def test_an_ask_without_refuse_is_answered_and_released(call):
    leased = wire.LeasedAsk(document={"space": "shop", "key": "a"}, ask="7", request=b"1")
    answer, finished = AsyncMock(), asyncio.Queue()
    ask = call(Ask, leased=leased, answer=answer, finish=finished.put_nowait)
    with pytest.raises(TypeError, match="without `refuse`"):
        await ask.refuse("no")
    assert await ask.answer("yes")
    answer.assert_awaited_once_with("shop", "a", "7", "yes")
    ask.release()
    ask.release(timedelta(milliseconds=1))
    assert finished.qsize() == 2
    assert [await finished.get() for _ in range(3)] == [ask] * 3


async def test_asks_without_refuse_are_delivered(call):
    backend, answer = Parts(), AsyncMock()
    backend.add(1, "first", "second")
    gateway = Gateway(backend)
    try:
        async with connect(f"127.0.0.1:{await gateway.start()}", principal="ann@acme") as client:
            lease = timedelta(minutes=1)
            stream = call(Asks, connection=client._connection, answer=answer, space="chat", take=1, lease=lease)
            async with aclosing(aiter(stream)) as asks:
                await (await anext(asks)).answer("yes")
                assert (await anext(asks)).id == "second"
    finally:
        await gateway.stop(0)
    answer.assert_awaited_once_with("chat", "talk", "first", "yes")


async def test_a_watch_delivers_injected_updates(call):
    watch = Watch(lambda: None, lambda _: None, lambda *_: None, lambda _: None)
    call(watch.put, delta=Delta(1, 1, 2, 1, 3, reset=True, body=b'{"turn":1}'))
    call(watch.refuse, version=1, failure=failure_of(InvalidArguments("no such view")))
    call(watch.end, failure=failure_of(UnknownDocument("gone")))
    assert (await anext(watch)).view == {"turn": 1}
    for error in (InvalidArguments, UnknownDocument):
        with pytest.raises(error):
            await anext(watch)


def test_a_difference_can_be_constructed_without_a_document(call):
    values = {"position": "1.2", "what": "view", "where": "/title", "before": "tea", "after": "coffee"}
    assert call(Difference, **values) == call(Difference, document="", **values)
    assert call(Difference, **values).after == "coffee"


FORGER = """
from cluster import Command, Document, anyone, on

class Forger(Document):
    gate = anyone

    @on.message
    def forge(self, ctx: Command) -> int:
        return Command(ctx.sender, 0, b"", 1).index
"""


def test_a_test_can_construct_a_command_but_a_handler_cannot(call, tmp_path):
    ann, seed = Principal("ann", "acme"), bytes(32)
    ctx = call(Command, sender=ann, now_ms=1_000, seed=seed, index=4)
    assert (ctx.sender, ctx.index, ctx.now) == (ann, 4, datetime(1970, 1, 1, 0, 0, 1, tzinfo=UTC))
    assert ctx.random.bytes(8) == Random(seed).bytes(8)
    (tmp_path / "forger.py").write_text(FORGER)
    with pytest.raises(Exception, match="'Principal' object has no attribute 'sender'"):
        load(tmp_path / "forger.py").simulate().visitor("ann@acme").send("forge")
