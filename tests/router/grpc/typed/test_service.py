"""Tests for a gateway's typed services, with a backend and code that the test controls."""

from __future__ import annotations

import asyncio
import json
import sys
import threading
from functools import partial
from types import SimpleNamespace

import grpc
import pytest

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.wasm_loading import read_schema
from cluster.errors import CodeMissing
from cluster.foundation.http2.server.call import Call
from cluster.foundation.session.operations import Delta, Kind, Reply
from cluster.router.grpc.typed.service import TypedServices
from cluster.router.grpc.typed.translator import Translator
from cluster.router.grpc.typed.translators import VIEW_BYTES_MAX, Translators
from cluster.router.limits import Limits
from cluster.router.server import Gateway
from cluster.shard.model.code.program_cache import ProgramCache
from tests.documents.wasm import auctions, program_bundles
from tests.router.grpc.typed.callers import ALICE, discover, error_of

BANK = program_bundles.bundle(fields={"name": {"type": "str", "visible": "public"}})
LARGE = "20000"


class Node:
    """The backend, metadata and code of one space. A document's key is the length of the name in its view."""

    name, parts, ready = "bank", (0,), True

    def __init__(self):
        self.current, self.served_codes = SimpleNamespace(spaces=[self]), [b"first"]
        self.misses, self.granted, self.parents = 0, [], {}

    def find_space(self, name):
        return self if name == self.name else None

    def space(self, name):
        return self

    def schema(self, code_hash):
        if self.misses:
            self.misses -= 1
            raise CodeMissing("not yet")
        return read_schema(BANK)

    def open(self, deliver, principal=""):
        def submit(operations):
            for each in operations:
                view = json.dumps({"name": "x" * int(each.key)}).encode()
                deliver([Delta(each.id, 0, 0, 1, 1, True, view) if each.kind == Kind.WATCH else Reply(each.id, payload=view)])

        def grant(watch, size):
            self.granted.append(size)

        self.deliver = deliver
        unused = {"submit_to": None, "connection": None, "close": lambda: None}
        return SimpleNamespace(submit=submit, grant=grant, follow=self.parents.update, **unused)

    def rename(self, index, name):
        patch = json.dumps([{"op": "replace", "path": "/name", "value": name}]).encode()
        self.deliver([Delta(1, 1, index - 1, 1, index, False, patch)])


@pytest.fixture
def node():
    return Node()


@pytest.fixture
async def bank(node):
    threads = set(threading.enumerate())
    gateway = Gateway(node, limits=Limits(principal_streams_max=3), typed=partial(TypedServices, node, node))
    async with grpc.aio.insecure_channel(f"127.0.0.1:{await gateway.start()}") as channel:
        yield await discover(channel, "bank")
        await gateway.stop(grace_ms=0)
    assert not [each for each in set(threading.enumerate()) - threads if each.name.startswith("typed")]


async def test_a_call_waits_for_code_until_its_deadline(node, bank):
    node.served_codes, node.misses = [b"second"], 2
    assert (await bank("Read", "1")).view.name == "x"

    node.served_codes, node.misses = [b"third"], 2
    translators = Translators(node, node, Limits())
    with pytest.raises(CodeMissing):
        await translators.load("bank", SimpleNamespace(remaining_ms=60))


async def test_small_calls_and_watches_pass_a_large_translation(bank, monkeypatch):
    began, released, change = threading.Event(), threading.Event(), Translator.change

    def stall(self, before, deltas):
        if len(deltas[0].body) > int(LARGE):
            began.set()
            assert released.wait(10)
        return change(self, before, deltas)

    monkeypatch.setattr(Translator, "change", stall)
    large = bank("Watch", LARGE)
    assert await asyncio.to_thread(began.wait, 10)
    assert (await bank("Watch", "1").read()).view == (await bank("Read", "1")).view
    released.set()
    assert len((await large.read()).view.name) == int(LARGE)


async def test_a_slow_reader_grants_no_credit_and_then_skips_to_the_newest_view(node, bank, monkeypatch):
    has_room, write = asyncio.Event(), Call.write

    async def write_slowly(self, message):
        await write(self, message)
        await has_room.wait()

    monkeypatch.setattr(Call, "write", write_slowly)
    watch = bank("Watch", "1")
    await watch.read()
    for index in range(2, 10):
        node.rename(index, str(index))
        await bank("Read", "1")
    assert node.granted == []
    has_room.set()
    assert (await watch.read()).view.name == "9"


async def test_a_view_above_the_limit_is_rejected(node, bank):
    assert await error_of(bank("Read", str(VIEW_BYTES_MAX))) == ("TOO_LARGE", "no")
    assert await error_of(bank("Watch", str(VIEW_BYTES_MAX)).read()) == ("TOO_LARGE", "no")

    growing = bank("Watch", "1000")
    await growing.read()
    patch = [{"op": "add", "path": "/more", "value": "x" * (VIEW_BYTES_MAX - 100)}]
    node.deliver([Delta(1, 1, 1, 1, 2, False, json.dumps(patch).encode())])
    assert await error_of(growing.read()) == ("TOO_LARGE", "no")


async def test_a_full_queue_rejects_large_requests_and_reads_but_no_applied_write(bank, monkeypatch):
    monkeypatch.setattr("cluster.router.grpc.typed.scheduling.QUEUE_BYTES_MAX", 0)
    assert await error_of(bank("Read", LARGE)) == ("OVERLOADED", "no")
    assert await error_of(bank("Patch", "1", patch="x" * int(LARGE))) == ("OVERLOADED", "no")
    assert (await bank("Patch", LARGE, patch="")).HasField("position")


async def test_watches_count_toward_the_principals_limit(bank):
    watches = [bank("Watch", "1") for _ in range(3)]
    await asyncio.gather(*(each.read() for each in watches))
    assert await error_of(bank("Watch", "1").read()) == ("OVERLOADED", "no")


async def test_a_call_continues_the_callers_trace(node, bank):
    parent = f"00-{'1' * 32}-{'2' * 16}-01"
    await bank("Read", "1", metadata=(*ALICE, ("traceparent", parent)))
    assert list(node.parents.values()) == [parent]


@pytest.mark.slow
@pytest.mark.parametrize("links", [None, {}, {"other": {"export": "sum", "space": "banks", "value": "int"}}])
def test_a_manifest_gives_the_schema_of_the_compiled_class_without_a_loader(links):
    bundle = auctions.bundle() if links is None else program_bundles.bundle(links=links).encode()
    program = BundleLoader().load(bundle)
    assert ProgramCache({b"code": bundle}, None, {}).schema(b"code") == program.schema()
    assert program.declaration.cls.__module__ in sys.modules, "the loaded class stays registered"
