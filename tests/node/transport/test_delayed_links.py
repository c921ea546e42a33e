"""Tests for injected link delays: all frames arrive late but in order, and the reverse direction is unaffected."""

from __future__ import annotations

import asyncio
import time

from cluster.node.core.peers.lanes import Lane
from cluster.node.transport.delayed_links import NOTHING_PASSES, DelayedLinks
from tests.node.transport.recorder import Peer, join

LONG_S = 1_000.0


async def test_a_held_link_blocks_only_its_own_direction() -> None:
    links = DelayedLinks()
    async with Peer("n1", delayed_links=links) as n1, Peer("n2") as n2:
        await join(n1, n2)
        links.hold([n2.name], NOTHING_PASSES, LONG_S)
        assert n1.transport.send(n2.name, Lane.RAFT, b"held")
        n1.transport.flush()
        n1.transport.send_now(n2.name, Lane.LIVENESS, b"held")
        n2.transport.send(n1.name, Lane.RAFT, b"back")
        await n1.events.until(lambda: n1.events.payloads(Lane.RAFT) == [b"back"])
        assert not n2.events.frames
        assert n1.transport.queued_bytes(n2.name, Lane.RAFT) > len(b"held"), "what waits counts for the bound of the lane"


async def test_held_frames_arrive_in_order_when_the_fault_expires() -> None:
    links = DelayedLinks()
    async with Peer("n1", delayed_links=links) as n1, Peer("n2") as n2:
        await join(n1, n2)
        links.hold([n2.name], NOTHING_PASSES, 0.05)
        sent = [b"%d" % number for number in range(100)]
        for frame in sent:
            if frame == sent[-1]:
                time.sleep(0.06)  # noqa: ASYNC251 - the fault ends, and the event loop has not let go what was held
            n1.transport.send(n2.name, Lane.RAFT, frame)
            n1.transport.flush()
        await n2.events.until(lambda: len(n2.events.frames) == len(sent))
        assert n2.events.payloads(Lane.RAFT) == sent


async def test_a_delay_ends_with_its_fault() -> None:
    links = DelayedLinks()
    now_s = asyncio.get_running_loop().time()
    assert links.leaves_s("n2", now_s) == now_s
    links.hold(["n2"], 2.0, LONG_S)
    held_s = asyncio.get_running_loop().time()
    assert links.leaves_s("n2", now_s) == now_s + 2
    assert now_s + LONG_S <= links.leaves_s("n2", now_s + LONG_S - 1) <= held_s + LONG_S
    assert links.leaves_s("n2", now_s + 2 * LONG_S) == now_s + 2 * LONG_S
