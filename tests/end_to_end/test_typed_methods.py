"""Tests that each method of a space's second typed service works on a real cluster."""

import hashlib
import random

import grpc
import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.documents.state.values.blob import BLOB_BYTES_MAX
from tests.end_to_end.clusters import soon
from tests.router.grpc.typed.callers import discover, error_of
from tests.upgrade.typed_mapping import LOCKERS

pytestmark = pytest.mark.slow


@pytest.fixture
async def lockers(live):
    await live.deploy_bundle("lockers", from_source(LOCKERS).encode())
    async with grpc.aio.insecure_channel(live.nodes[0].address) as channel:
        yield await soon(lambda: discover(channel, "lockers"))


async def test_a_device_receives_and_closes_typed_asks(lockers):
    await lockers("Create", "device")
    await lockers("Open", "device", number=7)
    stream = lockers.in_space("Asks", key="device", take=2)
    first = await stream.read()
    assert (first.key, first.door_answered.number, first.door_answered.pin, first.request_json) == ("device", 7, "", "")

    ask = {"key": "device", "ask": first.ask}
    assert await error_of(lockers.in_space("AnswerDoorAnswered", **ask)) == ("INVALID_PAYLOAD", "no")
    assert (await lockers.in_space("AnswerDoorAnswered", value=True, **ask)).result == 1
    assert await error_of(lockers.in_space("AnswerDoorAnswered", value=False, **ask)) == ("ASK_CLOSED", "no")

    await lockers("Open", "device", number=8)
    second = await stream.read()
    assert (await lockers.in_space("Refuse", key="device", ask=second.ask, reason="jammed")).position.index
    stream.cancel()


async def test_a_worker_postpones_an_ask_and_learns_of_a_lost_attempt(lockers):
    async def lease():
        stream = lockers.in_space("Work")
        await stream.write(lockers.message("WorkRequest", open={"key": "worked"}))
        assert not (await stream.read()).asks
        return stream, (await stream.read()).asks[0]

    await lockers("Create", "worked")
    await lockers("Open", "worked", number=3)
    stream, first = await lease()
    reference = {"key": first.key, "ask": first.ask}
    await stream.write(lockers.message("WorkRequest", finished=[reference | {"after_ms": 1}]))
    (second,) = (await stream.read()).asks
    assert (second.ask, second.attempt, second.door_answered.number) == (first.ask, 2, 3)

    await stream.write(lockers.message("WorkRequest", starting=[reference]))
    assert (await stream.read()).confirmed == [first.ask]
    stream.cancel()
    stream, third = await lease()
    assert (third.ask, third.lost, third.interrupted) == (first.ask, 1, True)
    stream.cancel()


async def test_queries_page_search_and_follow(lockers):
    for opened in range(3):
        await lockers("Create", f"oslo-{opened}", city="oslo", opened=opened)
    oslo = {"where": {"city": "oslo"}}

    page = await lockers.in_space("FindNetworkByUse", **oslo, start={"opened": 1}, page_size=1)
    rest = await lockers.in_space("FindNetworkByUse", **oslo, start={"opened": 1}, page_token=page.next_page_token)
    assert [(row.key, row.value.opened) for row in (*page.rows, *rest.rows)] == [("oslo-1", 1), ("oslo-2", 2)]
    assert await error_of(lockers.in_space("FindNetworkByUse", start={"opened": 1})) == ("INVALID_REQUEST", "no")
    assert len((await lockers.in_space("FindNetworkSearch", where={"note": "oslo"})).rows) == 3

    listed = await lockers.in_space("List", key_prefix="oslo")
    keys = list(listed.keys)
    while listed.next_page_token:
        listed = await lockers.in_space("List", key_prefix="oslo", page_token=listed.next_page_token)
        keys += listed.keys
    assert sorted(keys) == ["oslo-0", "oslo-1", "oslo-2"]

    rows = lockers.in_space("WatchNetworkByUse", **oslo, reverse=True, page_size=1)
    sums = lockers.in_space("WatchNetwork")
    assert (await rows.read()).rows[0].key == "oslo-2"
    before = (await lockers.in_space("AggregateNetwork")).openings
    await lockers("Create", "oslo-9", city="oslo", opened=9)
    assert (await rows.read()).rows[0].key == "oslo-9"
    assert await anext(each.complete async for each in sums if each.openings == before + 9)
    measured = await lockers.in_space("AggregateNetwork")
    assert (measured.busiest.items[0].value.opened, {each.key: each.value for each in measured.by_city.entries}["oslo"]) == (
        9,
        4,
    )
    rows.cancel()
    sums.cancel()

    fed = {}
    batch = None
    while batch is None or batch.more:
        batch = await lockers.in_space("FeedNetwork", after=batch.after if batch else "")
        fed |= {change.key: change.value.opened for change in batch.changes}
    assert fed["oslo-9"] == 9


@pytest.mark.parametrize(("size", "is_declared"), [(0, False), (1000, True), (2 * BLOB_BYTES_MAX + 1, False)])
async def test_an_uploaded_file_is_passed_to_a_handler_and_downloaded(lockers, size, is_declared):
    key = f"photo-{size}"
    data = random.Random(size).randbytes(size)
    digest = hashlib.sha256(data).hexdigest()
    await lockers("Create", key)
    first = {"key": key, "media_type": "image/png", "size": size * is_declared}
    parts = [{"data": data[at : at + 100_000]} for at in range(0, size, 100_000)]
    blob = (await lockers.in_space("Upload", [first, *parts])).blob
    assert await error_of(lockers.in_space("Download", key=key, hash=digest).read()) == ("UNKNOWN_BLOB", "no")

    position = (await lockers("Upload", key, photo=blob)).position
    received = [each async for each in lockers.in_space("Download", key=key, hash=digest, consistency="any", at_least=position)]
    assert b"".join(each.data for each in received) == data
    assert {(each.media_type, each.size) for each in received} == {("image/png", size)}


async def test_a_caller_identifies_and_is_present(lockers):
    await lockers("Create", "lobby")
    position = (await lockers.in_space("Identify", key="lobby", email="alice@acme.test")).position
    assert (await lockers("Read", "lobby", consistency="at_least", at_least=position)).view.email == "alice@acme.test"

    watch = lockers("Watch", "lobby", presence={"name": "Alice"})
    assert await anext(entry.value.name async for each in watch for entry in each.view.visitors.entries) == "Alice"
    watch.cancel()
