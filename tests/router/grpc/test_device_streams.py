"""Tests for the gateway's side of workers with a key, and of silent workers."""

from __future__ import annotations

import asyncio
import json

import pytest

from cluster.errors import InvalidName, InvalidRequest
from cluster.foundation.session.operations import Failure, Reply
from cluster.router.auth.identity import Caller
from cluster.router.grpc.worker_leases import PROTOCOL_VERSION, RETRY_S, SPREAD_S, Worker
from cluster.v1 import documents_pb2 as wire
from tests.router.scripted import Backend, Call, advance

BUSY = Failure("UNAVAILABLE", "", True, "no")


class Device:
    def __init__(self, key="a", *, is_silent=True, protocol=PROTOCOL_VERSION, take=2, **opening):
        self.backend = Backend()
        self.backend.protocol = protocol
        served = {"document": {"space": "text", "key": key}} if key else {"space": "text"}
        self.call = Call(wire.WorkRequest(open={**served, "take": take, **opening}))
        self.task = asyncio.ensure_future(Worker(self.backend, Caller("door@device"), self.call, is_silent=is_silent).run())

    def find(self, field):
        """Return the unanswered orders that have a field, by operation ID."""
        return {number: order for _, number, order in self.backend.orders if field in order}

    async def reply(self, number, failure=None, **payload):
        self.backend.orders[:] = [each for each in self.backend.orders if each[1] != number]
        self.backend.deliver(Reply(number, payload=json.dumps(payload).encode(), failure=failure))
        await advance()

    async def lease(self, *asks):
        await advance()
        for number in self.find("wait"):
            await self.reply(number, more=True)
        (number,) = self.find("take")
        work = [{"key": "a", "ask": ask, "handler": "h", "request": 1, "due_ms": 2, "attempt": 1} for ask in asks]
        await self.reply(number, work=work, more=True)

    @property
    def held(self):
        return [[ask for _, ask in order["holding"]] for order in self.find("holding").values()]


async def test_an_idle_device_sends_one_operation_in_an_hour():
    device = Device()
    await advance(3_600_000)
    assert [order for _, _, order in device.backend.orders] == [{"wait": True}]
    assert device.call.expects_silence


async def test_devices_spread_their_retries_and_slow_down_while_their_shard_has_no_leader():
    devices, retries = [Device(f"d{number}") for number in range(40)], []
    await advance()
    for _ in range(200):
        polling = [device for device in devices if device.find("wait")]
        retries.append(len(polling))
        for device in polling:
            await device.reply(*device.find("wait"), BUSY)
        await advance(100)
    assert retries[0] == len(devices)
    assert max(retries[1:]) < len(devices) / 2
    assert len(devices) * 10 / (SPREAD_S[1] + RETRY_S) <= sum(retries[100:]) < len(devices) * 10


async def test_a_silent_worker_gets_more_only_when_a_leader_reports_an_end():
    device = Device()
    await device.lease("x", "y")
    await device.reply(*device.find("holding"), BUSY)
    await advance(60_000)
    assert (device.held, device.find("take")) == ([["x", "y"]], {})

    await device.reply(*device.find("holding"), ended=[["a", "x"]])
    assert (device.held, [order["take"] for order in device.find("take").values()]) == ([["y"]], [1])
    assert not device.find("release"), "the ask may have been leased again"


async def test_the_end_of_an_earlier_lease_does_not_finish_the_current_one():
    device = Device(take=3)
    await device.lease("x")
    (earlier,) = device.find("holding")
    await device.lease("x")
    await device.reply(earlier, ended=[["a", "x"]])
    await device.lease("y", "z")
    assert (device.held, device.find("take")) == ([["x"], ["y", "z"]], {})


async def test_a_silent_worker_that_does_not_read_gets_no_more_asks_when_its_leases_expire():
    device = Device(take=1)
    await advance()
    device.call.reading.clear()
    for _ in ("being written", "queued"):
        await device.lease("x")
        await device.reply(*device.find("holding"), ended=[["a", "x"]])
    assert not device.find("take")
    device.call.reading.set()
    await advance()
    assert device.find("take")


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"protocol": PROTOCOL_VERSION - 1, "is_silent": False}, InvalidRequest, "by key.*finish-upgrade"),
        ({"protocol": PROTOCOL_VERSION - 1, "key": ""}, InvalidRequest, "server stream.*finish-upgrade"),
        ({"key": "a" * 10_000}, InvalidName, "key"),
        ({"document": {"space": "text"}}, InvalidName, "key"),
        ({"space": "text"}, InvalidRequest, "not both"),
    ],
)
async def test_a_stream_that_cannot_be_served_fails_before_it_opens(options, error, text):
    device = Device(**options)
    with pytest.raises(error, match=text):
        await device.task
    assert (device.call.written, device.backend.streams) == ([], [])


async def test_other_workers_send_only_what_leaders_of_the_previous_release_accept():
    device = Device("", is_silent=False, protocol=PROTOCOL_VERSION - 1)
    await device.lease("x")
    assert {field for _, _, order in device.backend.orders for field in order} <= {"wait", "take", "lease_ms"}
    assert not device.call.expects_silence
