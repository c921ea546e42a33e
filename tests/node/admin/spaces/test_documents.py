"""Tests for the admin requests for one document: their validation before they reach a shard, and what they report."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from cluster.errors import InvalidPatch, InvalidRequest, TooLarge, UnknownDocument
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import DocumentId, ShardId
from cluster.node.admin.context import AdminContext, EpochCache
from cluster.node.admin.spaces import documents
from cluster.shard.model.entries import decode_row
from cluster.shard.storage.history import HistoryStore
from tests.node.admin.full_requests import full_request
from tests.node.admin.simulated_service import Admin
from tests.node.core.world import SimulatedNode, World

NOTHING = cast(AdminContext, SimpleNamespace())
DOCUMENT = {"space": "tally", "key": "a"}


@pytest.mark.parametrize("patch", [b"{", b'[{"op":"\xff"}]', b'[{"value":' + b"[" * 10_000])
async def test_a_patch_that_cannot_be_read_is_refused(patch: bytes) -> None:
    with pytest.raises(InvalidPatch):
        await documents.repair_document(NOTHING, {"document": DOCUMENT, "expected": None, "patch": patch}, "root@acme")


def context_of(node: SimulatedNode) -> AdminContext:
    code = SimpleNamespace(run_long=lambda work: asyncio.sleep(0, work()))
    return cast(AdminContext, SimpleNamespace(core=node.core, engine=node.engine, code=code, histories=EpochCache()))


def request(epoch: int = 0, index: int = 0, limit: int = 0) -> dict[str, Any]:
    return full_request("ReadHistory", document=DOCUMENT, epoch=epoch, from_index=index, limit=limit)


@pytest.mark.parametrize(("epoch", "index"), [((1 << 64) - 1, 0), (0, (1 << 64) - 1)])
async def test_history_of_an_impossible_position_is_refused(epoch: int, index: int) -> None:
    world = World(shards=1)
    assert world.start().insist(Kind.CREATE, "a").failure is None
    with pytest.raises(InvalidRequest):
        await documents.read_history(context_of(world.leader("a")), request(epoch, index))


@pytest.mark.slow
async def test_a_page_of_history_reads_only_what_it_shows(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients read a history page by page. If each page read on to the end, that would cost the square of its length."""
    world = World(shards=1)
    client = world.start()
    assert client.insist(Kind.CREATE, "a").failure is None
    for _ in range(20):  # each in an entry of its own, but the first ones
        client.submit_all(*[client.operation(Kind.SEND, "a", "add", {"amount": 1}) for _ in range(30)])
        world.run_until(lambda: len(client.replies) == client.next_id - 1)
    node, decoded = world.leader("a"), []
    monkeypatch.setattr(documents, "decode_row", lambda body: decoded.append(body) or decode_row(body))
    pages = [await documents.read_history(context_of(node), request(1, first, 100)) for first in range(1, 601, 100)]
    assert [each["position"]["index"] for page in pages for each in page["commands"]] == list(range(1, 601))
    assert len(decoded) <= node.core.replicas[ShardId(1)].raft.last_index + len(pages)


async def test_a_page_that_cannot_fit_is_refused_before_the_rest_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(shards=1)
    client = world.start("a")
    for _ in range(10):
        assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
    context, decoded = context_of(world.leader("a")), []
    fitting = (await documents.read_history(context, request(1, 1, 3)))["commands"]
    monkeypatch.setattr(documents, "PAGE_BYTES_MAX", sum(len(each["payload"]) + len(each["answer"]) for each in fitting))
    assert (await documents.read_history(context, request(1, 1, 3)))["commands"] == fitting
    monkeypatch.setattr(documents, "decode_row", lambda body: decoded.append(body) or decode_row(body))
    with pytest.raises(TooLarge, match="set `limit` to 3"):
        await documents.read_history(context, request(1, 1, 100))
    assert len(decoded) == 4


async def test_epochs_are_looked_up_once_for_all_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(shards=1)
    client = world.start()
    for _ in range(4):
        assert client.insist(Kind.CREATE, "a").failure is None
        assert client.insist(Kind.DELETE, "a").failure is None
    looked, epochs = [], HistoryStore.epochs
    monkeypatch.setattr(HistoryStore, "epochs", lambda store, document: looked.append(document) or epochs(store, document))
    context = context_of(world.leader("a"))
    pages = [await documents.read_history(context, request(epoch, 1)) for epoch in (1, 2, 3, 4)]
    assert ([page["epochs"] for page in pages], len(looked)) == ([[1, 2, 3, 4]] * 4, 1)
    assert client.insist(Kind.CREATE, "a").failure is None
    assert (await documents.read_history(context, request()))["epochs"] == [1, 2, 3, 4, 5]


async def test_history_shows_the_latest_epoch_by_default_and_marks_the_command_that_starts_the_chain() -> None:
    admin = Admin()
    client = admin.client
    client.submit_all(client.operation(Kind.CREATE, "a"), client.operation(Kind.SEND, "a", "add"))
    client.result(Kind.SEND, "a", "add")
    client.result(Kind.DELETE, "a")
    client.create("a")

    first = (await admin.call("ReadHistory", document=DOCUMENT, epoch=1))["commands"]
    assert [(each["position"]["index"], each["starts_chain"]) for each in first] == [
        (1, True),
        (2, False),
        (3, False),
        (4, False),
    ]
    assert [len(each["chain"]) for each in first] == [0, 16, 16, 16], "the first two commands share an entry"
    assert first[1]["chain"][8:] == first[2]["chain"][:8]
    latest = (await admin.call("ReadHistory", document=DOCUMENT))["commands"]
    assert [each["position"] for each in latest] == [{"epoch": 2, "index": 1}]


async def test_history_shows_the_limits_under_which_a_command_ran() -> None:
    admin = Admin()
    await admin.call("ConfigureSpace", space="tally", settings={"steps_max": "50000"})
    admin.client.create("a")
    (command,) = (await admin.call("ReadHistory", document=DOCUMENT))["commands"]
    assert (command["steps_max"], command["state_bytes_max"]) == (50_000, 0)


@pytest.mark.parametrize("history", [False, True])
async def test_the_key_goes_unless_only_the_history_is_erased(history: bool) -> None:
    async def ask(operation: Operation, timeout_ms: float) -> Reply:
        return Reply(operation.id)

    context = Mock(ask=ask, archive_days=None, core=Mock(archiver=None), wall_ms=int)
    erased = await documents.erase_document(context, {"document": DOCUMENT, "history": history, "reason": ""}, "root@acme")
    assert ("key_clear_ms" in erased) is not history


async def test_a_document_that_was_never_created_has_no_history() -> None:
    with pytest.raises(UnknownDocument):
        await Admin().call("ReadHistory", document=DOCUMENT)


@pytest.mark.parametrize("method", ["ReadHistory", "InspectDocument"])
async def test_a_document_is_read_only_after_its_paused_command_has_finished(method: str, monkeypatch) -> None:
    monkeypatch.setattr("cluster.node.admin.context.POLL_MS", 0.001)
    admin = Admin()
    admin.client.create("a")
    busy = {DocumentId("tally", "a"): Mock()}
    admin.core.replicas[ShardId(1)].cache.unready.busy = busy
    reading = asyncio.create_task(admin.call(method, document=DOCUMENT))
    for _ in range(10):
        await asyncio.sleep(0)
    assert not reading.done()
    busy.clear()
    assert (await reading)["position"] == {"epoch": 1, "index": 1}
