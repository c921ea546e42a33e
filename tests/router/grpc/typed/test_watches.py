"""Tests for typed watches on scripted calls: which deltas cause a response, and when it is sent."""

import json
from functools import cache
from types import SimpleNamespace

import pytest
from google.protobuf.json_format import MessageToDict
from google.protobuf.wrappers_pb2 import StringValue

from cluster.foundation.session.operations import Delta, Emitted
from cluster.router.grpc.typed import translators
from cluster.router.grpc.typed.api import service_of
from cluster.router.grpc.typed.scheduling import WATCH_BYTES_PER_S
from cluster.router.grpc.typed.service import TypedServices
from cluster.router.grpc.typed.thread import FairThread
from cluster.router.grpc.typed.watches import RESPONSE_COST_BYTES
from tests.router.grpc.typed.random_classes import load
from tests.router.scripted import Backend, Call, advance, build_port, expect_after

SOURCE = """
from moot import Document, Event, anyone, field

class Rang(Event):
    times: int

class Bell(Document):
    gate = anyone
    name: str = field.public("")
"""


@cache
def schema():
    return load(SOURCE).schema()


class Watch:
    """A typed watch of one document, whose deltas the test supplies."""

    def __init__(self):
        self.node = Backend()
        self.call = Call()
        metadata = SimpleNamespace(space=lambda name: SimpleNamespace(served_codes=[b"code"]))
        self.services = TypedServices(metadata, SimpleNamespace(schema=lambda code: schema()), build_port(self.node))

    async def deliver(self, *deltas):
        self.node.deliver(*deltas)
        await advance()

    async def responses(self):
        translator = await self.services.translators.load("bell", self.call)
        return [MessageToDict(translator.classes["WatchResponse"].FromString(each)) for each in self.call.written]


@pytest.fixture
async def watch(monkeypatch):
    async def run_inline(thread, space, key, work, size=0):
        return work()

    monkeypatch.setattr(FairThread, "run", run_inline)
    made = Watch()
    method = made.services.method(f"/{service_of('bell')}/Watch")
    made.call.go_on(method.respond(StringValue(value="a").SerializeToString(), made.call))
    await advance()
    yield made
    made.call.task.cancel()
    await advance()
    made.services.close()


def full_view(index, size=12):
    """A delta whose view has this many bytes."""
    return Delta(1, 0, 0, 1, index, True, json.dumps({"name": "x" * (size - 11)}, separators=(",", ":")).encode())


async def test_a_watch_delivers_an_event_although_the_view_is_unchanged(watch):
    hidden = Delta(1, 1, 1, 1, 2)
    ringing = Delta(1, 1, 2, 1, 3, emitted=[Emitted("Rang", b'{"times":2}', 1, 3)])
    for delta in (full_view(1), hidden, ringing):
        await watch.deliver(delta)
        await advance(1000)

    assert await watch.responses() == [
        {"position": {"epoch": "1", "index": "1"}, "view": {"name": "x"}},
        {"position": {"epoch": "1", "index": "3"}, "view": {"name": "x"}, "events": [{"rang": {"times": "2"}}]},
    ]


async def test_a_watch_pauses_for_the_cost_of_its_last_response(watch):
    first = full_view(1, size=10_000)
    await watch.deliver(first)
    await watch.deliver(full_view(2))

    pause_ms = (first.credit_bytes + RESPONSE_COST_BYTES) * 1000 / WATCH_BYTES_PER_S
    await expect_after(pause_ms, lambda: len(watch.call.written) == 2)


@pytest.mark.parametrize(("sizes", "outcome"), [([100], None), ([101], "TOO_LARGE"), ([101, 12], "TOO_LARGE")])
async def test_a_view_above_the_limit_ends_a_watch_even_if_a_smaller_one_follows(watch, monkeypatch, sizes, outcome):
    monkeypatch.setattr(translators, "VIEW_BYTES_MAX", 100)
    await watch.deliver(*(full_view(index, size) for index, size in enumerate(sizes, 1)))
    assert (watch.call.outcome, len(watch.call.written)) == (outcome, 0 if outcome else 1)
