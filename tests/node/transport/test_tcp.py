"""Tests for the TCP peer transport over real sockets, from the node's point of view."""

from __future__ import annotations

import asyncio
import contextlib
import random
import select
import socket
import sys
from asyncio.subprocess import PIPE
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.errors import TooLarge
from cluster.ids import NodeId
from cluster.node.core.peers.compression import BYTES_MIN
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX, Lane
from cluster.node.transport import tcp_outbound
from cluster.node.transport.authentication import PeerAuthenticator
from cluster.node.transport.peer import LaneBounds, Refusal
from cluster.node.transport.peer_wire import (
    HEADER,
    PROTOCOL_VERSION_MAX,
    PROTOCOL_VERSION_MIN,
    Hello,
    Refused,
    decode_opening,
    encode_opening,
    frame_header,
)
from cluster.node.transport.tcp_inbound import Inbound
from cluster.node.transport.tcp_local import tune_for_bulk
from cluster.node.transport.tcp_outbound import RETRY_FIRST_MS, RETRY_MAX_MS, STABLE_AFTER_MS, Backoff
from tests.listening import TIMEOUT_S
from tests.node.transport.recorder import CLUSTER, HOST, Peer, eventually, free_port, join, more_than
from tests.node.transport.secured import proof


def hello_bytes(
    target: str, *, node: str = "n9", generation: int = 1, dial: int = 1, cluster: str = CLUSTER, lane: int = 1
) -> bytes:
    return encode_opening(Hello(1, PROTOCOL_VERSION_MIN, cluster, node, target, generation, lane, dial))


def framed(frame: bytes) -> bytes:
    return frame_header(frame) + frame


async def greeted(peer: Peer, **hello: Any) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """A connection of n9 to a peer that has begun to answer its hello."""
    reader, writer = await asyncio.open_connection(HOST, peer.port)
    writer.write(hello_bytes(peer.name, **hello))
    await reader.readexactly(HEADER.size)
    return reader, writer


async def raw(peer: Peer, chunks: Iterable[bytes]) -> bytes:
    """Write chunks as a stranger would and return everything that comes back until the peer closes."""
    reader, writer = await asyncio.open_connection(HOST, peer.port)
    for chunk in chunks:
        writer.write(chunk)
        await writer.drain()
    async with asyncio.timeout(TIMEOUT_S):
        try:
            answer = await reader.read()
        except ConnectionResetError:
            answer = b""
    writer.close()
    return answer


async def test_frames_arrive_in_order_per_lane_and_once() -> None:
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        sent: dict[Lane, list[bytes]] = {lane: [] for lane in Lane}
        source = random.Random(7)
        for number in range(3000):
            lane = source.choice(list(Lane))
            frame = number.to_bytes(4, "big") * source.randrange(1, 300)
            assert n1.transport.send(n2.name, lane, frame)
            sent[lane].append(frame)
        await n2.events.until(lambda: len(n2.events.frames) == 3000)
        assert {lane: n2.events.payloads(lane) for lane in Lane} == sent
        assert {node for node, _, _ in n2.events.frames} == {n1.name}


async def test_part_of_a_frame_is_counted() -> None:
    async with Peer("n1") as n1:
        _, writer = await greeted(n1)
        writer.write(framed(bytes(1_000))[:500])
        await eventually(lambda: n1.transport.count_received(NodeId("n9"))[Lane.RAFT].size == 500)
        assert n1.transport.count_received(NodeId("n9"))[Lane.RAFT].frames == 0
        writer.close()


def send_in_thread(sender: Peer, receiver: Peer, *frames: bytes) -> None:
    """Send at once from another thread. The loop is blocked meanwhile."""
    with ThreadPoolExecutor(1) as thread:
        for frame in frames:
            thread.submit(sender.transport.send_now, receiver.name, Lane.LIVENESS, frame).result()


plain_and_tls = pytest.mark.parametrize("prove", [lambda name: None, proof], ids=["plain", "tls"])


@plain_and_tls
async def test_another_thread_can_send_while_the_event_loop_is_blocked(
    prove: Callable[[str], PeerAuthenticator | None],
) -> None:
    """The kernel has the frame before the loop runs again: a peer in another process gets it meanwhile."""
    async with Peer("n1", proof=prove("n1")) as n1, Peer("n2", proof=prove("n2")) as n2:
        await join(n1, n2)
        send_in_thread(n1, n2, b"alive")
        assert n1.transport.queued_bytes(n2.name, Lane.LIVENESS) == 0
        assert n1.transport.send(n2.name, Lane.LIVENESS, b"waits")
        n1.transport.send_now(n2.name, Lane.LIVENESS, b"dropped, because another frame waits")
        n1.transport.send_now(NodeId("n9"), Lane.LIVENESS, b"dropped, because nobody is there")
        await n2.events.until(lambda: len(n2.events.frames) == 2)
        assert n2.events.payloads(Lane.LIVENESS) == [b"alive", b"waits"]


@plain_and_tls
@pytest.mark.parametrize("end", [Inbound.abort, Inbound.give_up], ids=["reset", "closed"])
async def test_another_thread_can_be_the_first_to_notice_that_a_connection_ended(
    prove: Callable[[str], PeerAuthenticator | None], end: Callable[[Inbound], None]
) -> None:
    async with Peer("n1", proof=prove("n1")) as n1, Peer("n2", proof=prove("n2")) as n2:
        await join(n1, n2)
        end(n2.transport._inbound._current[n1.name, Lane.LIVENESS])
        await asyncio.sleep(0)  # n2 closes its socket, and n1 has not looked at its own yet
        send_in_thread(n1, n2, b"the kernel takes this", b"and not this", b"nor this")
        await n1.events.until(lambda: len(n1.events.connected) == 2)
        assert n1.events.order == ["connected n2 1", "lost n2", "connected n2 1"]
        send_in_thread(n1, n2, b"alive")
        await n2.events.until(lambda: bool(n2.events.frames))
        assert n2.events.payloads(Lane.LIVENESS) == [b"alive"]


@plain_and_tls
async def test_another_thread_can_leave_a_part_of_a_frame_to_the_event_loop(
    prove: Callable[[str], PeerAuthenticator | None],
) -> None:
    async with Peer("n1", proof=prove("n1")) as n1, Peer("n2", proof=prove("n2")) as n2:
        await join(n1, n2)
        frame, sent = random.Random(1).randbytes(1 << 20), 0
        while not n1.transport.queued_bytes(n2.name, Lane.LIVENESS):  # until the kernel takes no more
            send_in_thread(n1, n2, frame)
            sent += 1
        send_in_thread(n1, n2, b"dropped")
        await n2.events.until(lambda: len(n2.events.frames) == sent)
        assert n1.transport.send(n2.name, Lane.LIVENESS, b"next")
        await n2.events.until(lambda: len(n2.events.frames) > sent)
        assert n2.events.payloads(Lane.LIVENESS) == [frame] * sent + [b"next"]


@pytest.mark.slow
async def test_the_largest_frame_passes_and_a_larger_one_is_refused_to_its_sender() -> None:
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        largest = random.Random(1).randbytes(1024) * (FRAME_BYTES_MAX // 1024)
        assert n1.transport.send(n2.name, Lane.BULK, largest)
        with pytest.raises(TooLarge):
            n1.transport.send(n2.name, Lane.BULK, largest + b"x")
        with pytest.raises(TooLarge):
            n1.transport.send(n2.name, Lane.BULK, b"")
        await n2.events.until(lambda: bool(n2.events.frames), 20)
        assert n2.events.payloads(Lane.BULK) == [largest]
        assert n1.events.disconnected == []


async def test_send_to_an_unknown_or_unconnected_peer_is_refused_and_counted() -> None:
    async with Peer("n1") as n1:
        n1.transport.connect(NodeId("n2"), HOST, free_port())
        assert not n1.transport.send(NodeId("n2"), Lane.RAFT, b"x")
        assert not n1.transport.send(NodeId("n3"), Lane.RAFT, b"x")
        assert n1.transport.counters.dropped_not_connected == 2


async def test_a_full_lane_refuses_while_the_other_lanes_go_on() -> None:
    async with Peer("n1", bounds=LaneBounds(bulk_bytes_max=100_000)) as n1, Peer("n2") as n2:
        await join(n1, n2)
        frame = bytes(30_000)
        accepted = [n1.transport.send(n2.name, Lane.BULK, frame) for _ in range(10)]
        assert accepted == [True] * 3 + [False] * 7
        assert n1.transport.counters.dropped_over_bound == 7
        assert n1.transport.queued_bytes(n2.name, Lane.BULK) <= 100_000
        assert n1.transport.send(n2.name, Lane.LIVENESS, b"beat")
        await n2.events.until(lambda: len(n2.events.frames) == 4)
        assert n1.transport.send(n2.name, Lane.BULK, frame)


async def test_a_peer_that_does_not_read_fills_its_lane_and_no_more() -> None:
    """The bound covers what waits in the event loop's buffers too, over any number of turns."""
    hello = encode_opening(Hello(1, PROTOCOL_VERSION_MIN, CLUSTER, "n2", "n1", 1, 0, 1))
    done, ended = asyncio.Event(), []

    async def deaf(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(hello)
        await done.wait()
        writer.transport.abort()
        ended.append(writer)

    server = await asyncio.start_server(deaf, HOST, 0, limit=1)
    async with Peer("n1", bounds=LaneBounds(raft_bytes_max=2_000_000)) as n1:
        n1.transport.connect(NodeId("n2"), HOST, server.sockets[0].getsockname()[1])
        await n1.events.until(lambda: bool(n1.events.connected))
        frame = bytes(100_000)
        for _ in range(1000):
            if not n1.transport.send(NodeId("n2"), Lane.RAFT, frame):
                break
            await asyncio.sleep(0)
        assert n1.transport.counters.dropped_over_bound == 1
        assert 1_900_000 <= n1.transport.queued_bytes(NodeId("n2"), Lane.RAFT) <= 2_000_000
        assert n1.transport.send(NodeId("n2"), Lane.LIVENESS, b"the other lanes are free")
    done.set()
    server.close()
    await eventually(lambda: len(ended) == len(Lane))


async def test_a_flush_sends_immediately_even_if_the_loop_is_blocked_afterwards() -> None:
    """Frames leave before a local fsync that blocks the loop, not after it."""
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        inbound = n2.transport._inbound._current[(n1.name, Lane.RAFT)]
        assert inbound._transport is not None
        socket_of_n2 = inbound._transport.get_extra_info("socket")
        frame = bytes(3000)
        n1.transport.send(n2.name, Lane.RAFT, frame)
        n1.transport.flush()
        readable, _, _ = select.select([socket_of_n2.fileno()], [], [], 2)  # blocks the loop
        assert readable
        await n2.events.until(lambda: n2.events.payloads(Lane.RAFT) == [frame])


async def test_an_empty_lane_takes_a_frame_larger_than_its_bound() -> None:
    async with Peer("n1", bounds=LaneBounds(raft_bytes_max=1000)) as n1, Peer("n2") as n2:
        await join(n1, n2)
        assert n1.transport.send(n2.name, Lane.RAFT, bytes(5000))
        assert not n1.transport.send(n2.name, Lane.RAFT, b"x")
        await n2.events.until(lambda: len(n2.events.frames) == 1)


async def test_a_lost_peer_is_reported_lost_then_refused_and_found_again_after_its_restart() -> None:
    async with Peer("n1") as n1:
        async with Peer("n2") as n2:
            await join(n1, n2)
            port = n2.port
        await n1.events.until(lambda: (n2.name, True) in n1.events.disconnected)
        assert n1.events.disconnected == [(n2.name, False), (n2.name, True)]
        async with Peer("n2", boot_generation=2, port=port) as again:
            await n1.events.until(lambda: len(n1.events.connected) == 2)
            assert n1.transport.send(again.name, Lane.RAFT, b"hello again")
            await again.events.until(lambda: again.events.payloads(Lane.RAFT) == [b"hello again"])
            assert n1.events.order == ["connected n2 1", "lost n2", "refused n2", "connected n2 2"]


@pytest.fixture(name="pauses")
def noted_pauses(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """How long the lanes pause between dials that fail, in milliseconds, as each pause begins."""
    begun: list[int] = []
    after_failure = Backoff.after_failure

    def note(backoff: Backoff) -> int:
        begun.append(after_failure(backoff))
        return begun[-1]

    monkeypatch.setattr(Backoff, "after_failure", note)
    return begun


async def test_connection_refused_is_evidence_of_death_within_a_few_retries(pauses: list[int]) -> None:
    """Fast failover: connection reset and reconnect refused ends a voter's belief in its leader."""
    async with Peer("n1") as n1:
        async with Peer("n2") as n2:
            await join(n1, n2)
        await n1.events.until(lambda: (n2.name, True) in n1.events.disconnected)
        assert len(pauses) <= 3 * len(Lane)


@pytest.mark.slow
async def test_a_killed_process_gives_connection_refused_evidence_immediately(pauses: list[int]) -> None:
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "tests.node.transport.benchmark", "tcp-echo", stdin=PIPE, stdout=PIPE
    )
    assert process.stdout is not None
    try:
        async with Peer("ask", cluster_id="b") as n1:
            n1.transport.connect(NodeId("echo"), HOST, int(await process.stdout.readline()))
            await n1.events.until(lambda: bool(n1.events.connected))
            process.kill()
            await n1.events.until(lambda: (NodeId("echo"), True) in n1.events.disconnected)
            assert len(pauses) <= 3 * len(Lane)
            assert n1.events.order == ["connected echo 1", "lost echo", "refused echo"]
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


async def test_a_process_that_closes_its_listener_last_is_reported_dead_without_a_backoff(monkeypatch) -> None:
    monkeypatch.setattr(tcp_outbound, "STABLE_AFTER_MS", 0)
    monkeypatch.setattr(Backoff, "after_failure", lambda _: 3_600_000)
    accept, resets = Inbound.connection_made, []

    def reset(inbound, transport) -> None:
        accept(inbound, transport)
        transport.abort()
        resets.append(transport)

    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        monkeypatch.setattr(tcp_outbound, "PROBE_DELAYS_MS", (1,) * 10_000)
        monkeypatch.setattr(Inbound, "connection_made", reset)
        for lane in n1.transport._links[n2.name].lanes:
            lane.connection.abort()
        await eventually(lambda: len(resets) > len(Lane))
        await n2.transport.stop()
        await n1.events.until(lambda: (n2.name, True) in n1.events.disconnected)


async def test_refusal_is_reported_once_for_a_peer_that_was_never_there() -> None:
    async with Peer("n1") as n1:
        n1.transport.connect(NodeId("n2"), HOST, free_port())
        await n1.events.until(lambda: bool(n1.events.disconnected))
        await asyncio.sleep(4 * RETRY_FIRST_MS / 1000)
        assert n1.events.order == ["refused n2"]


async def test_a_closed_listener_is_no_evidence_while_other_lanes_live() -> None:
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        assert n2.transport._server is not None
        n2.transport._server.close()
        outbound = n1.transport._links[n2.name].lanes[Lane.BULK].connection
        assert outbound is not None
        outbound.abort()
        await asyncio.sleep(4 * RETRY_FIRST_MS / 1000)
        assert n1.events.order == ["connected n2 1", "lost n2"]
        assert n1.transport.send(n2.name, Lane.LIVENESS, b"still heard")
        await n2.events.until(lambda: n2.events.payloads(Lane.LIVENESS) == [b"still heard"])


async def test_a_peer_that_dials_in_ends_our_wait_for_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Backoff, "after_failure", lambda _: 3_600_000)
    async with Peer("n1") as n1:
        port = free_port()
        n1.transport.connect(NodeId("n2"), HOST, port)
        await n1.events.until(lambda: bool(n1.events.disconnected))
        async with Peer("n2", port=port) as n2:
            n2.connect(n1)
            await n2.events.until(lambda: bool(n2.events.connected))
            await n1.events.until(lambda: bool(n1.events.connected))
            assert [node for node, _ in n1.events.connected] == [n2.name]


async def test_a_newer_process_of_a_peer_ends_connections_to_the_former_one() -> None:
    """Trap 4 of membership: the same name at another address while the old one still looks alive."""
    async with Peer("n1") as n1, Peer("n2") as old:
        await join(n1, old)
        async with Peer("n2", boot_generation=2) as new:
            new.connect(n1)
            await n1.events.until(lambda: bool(n1.events.disconnected))
            n1.connect(new)
            await n1.events.until(lambda: (new.name, 2) in n1.events.connected)
            assert n1.transport.send(new.name, Lane.RAFT, b"for the new one")
            await new.events.until(lambda: bool(new.events.frames))
            assert old.events.frames == []
            assert n1.transport.counters.refusals.get(Refusal.STALE_GENERATION, 0) >= 1


async def test_a_frame_split_into_single_bytes_is_delivered_whole() -> None:
    async with Peer("n1") as n1:
        reader, writer = await asyncio.open_connection(HOST, n1.port)
        frame = b"one frame in many pieces"
        for byte in hello_bytes("n1"):
            writer.write(bytes([byte]))
            await writer.drain()
        await reader.readexactly(HEADER.size)
        for byte in framed(frame):
            writer.write(bytes([byte]))
            await writer.drain()
        await n1.events.until(lambda: bool(n1.events.frames))
        assert n1.events.frames == [(NodeId("n9"), Lane.RAFT, frame)]
        writer.close()


async def test_a_frame_whose_rest_never_came_is_not_delivered() -> None:
    async with Peer("n1") as n1:
        reader, writer = await greeted(n1)
        writer.write(framed(b"whole") + frame_header(b"broken off") + b"broken")
        await n1.events.until(lambda: bool(n1.events.frames))
        writer.close()
        assert await reader.read() != b""
        assert n1.events.payloads(Lane.RAFT) == [b"whole"]


@pytest.mark.parametrize(
    ("written", "refusal"),
    [
        (b"GET / HTTP/1.1\r\nHost: somebody\r\n\r\n", Refusal.FRAME_TOO_LARGE),
        (bytes(100), Refusal.MALFORMED),
        (framed(b"not a hello"), Refusal.MALFORMED),
        (HEADER.pack(5, 1) + b"wrong", Refusal.CHECKSUM_MISMATCH),
        (hello_bytes("n1", cluster="cluster-two"), Refusal.WRONG_CLUSTER),
        (hello_bytes("n7"), Refusal.WRONG_NODE),
        (encode_opening(Hello(97, 99, CLUSTER, "n9", "n1", 1, 1, 1)), Refusal.VERSION_MISMATCH),
        (hello_bytes("n1") + HEADER.pack(FRAME_BYTES_MAX + 1, 0), Refusal.FRAME_TOO_LARGE),
        (hello_bytes("n1") + framed(b"early"), Refusal.MALFORMED),
    ],
)
async def test_invalid_input_closes_its_connection_with_a_reason_and_harms_no_peer(
    written: bytes, refusal: Refusal, caplog: pytest.LogCaptureFixture
) -> None:
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        with caplog.at_level("WARNING", logger="cluster.node.transport"):
            await raw(n1, [written])
        assert n1.transport.counters.refusals == {refusal: 1}
        assert refusal.value in caplog.text
        assert n2.transport.send(n1.name, Lane.RAFT, b"unharmed")
        await n1.events.until(lambda: n1.events.payloads(Lane.RAFT) == [b"unharmed"])


async def test_a_corrupt_frame_after_the_handshake_ends_only_its_connection() -> None:
    async with Peer("n1") as n1:
        reader, writer = await greeted(n1)
        writer.write(framed(b"good") + frame_header(b"bad") + b"bax" + framed(b"late"))
        await reader.read()
        writer.close()
        assert n1.events.payloads(Lane.RAFT) == [b"good"]
        assert n1.transport.counters.refusals == {Refusal.CHECKSUM_MISMATCH: 1}


async def test_an_oversize_frame_after_the_handshake_ends_its_connection_before_it_is_read() -> None:
    async with Peer("n1") as n1:
        reader, writer = await greeted(n1)
        writer.write(HEADER.pack(FRAME_BYTES_MAX + 1, 0))
        async with asyncio.timeout(TIMEOUT_S):
            await reader.read()
        writer.close()
        assert n1.transport.counters.refusals == {Refusal.FRAME_TOO_LARGE: 1}


@pytest.mark.parametrize(
    ("answer", "refusal"),
    [
        (hello_bytes("n1", node="n3"), Refusal.WRONG_NODE),
        (hello_bytes("n1", node="n2", cluster="cluster-two"), Refusal.WRONG_CLUSTER),
        (encode_opening(Refused("wrong_node")), Refusal.WRONG_NODE),
        (encode_opening(Refused("a reason of a later version")), Refusal.MALFORMED),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", Refusal.FRAME_TOO_LARGE),
    ],
)
async def test_an_impostor_that_answers_a_dial_is_not_connected(answer: bytes, refusal: Refusal) -> None:
    async def impostor(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(answer)
        await reader.read()
        writer.transport.abort()

    server = await asyncio.start_server(impostor, HOST, 0)
    async with Peer("n1") as n1:
        n1.transport.connect(NodeId("n2"), HOST, server.sockets[0].getsockname()[1])
        await eventually(lambda: n1.transport.counters.refusals.get(refusal, 0) >= len(Lane))
        assert n1.events.order == []
    server.close()


async def test_a_newer_process_silences_the_former_one_on_every_lane() -> None:
    async with Peer("n1") as n1:
        former_reader, former = await greeted(n1, generation=1, lane=Lane.BULK)
        _, writer = await greeted(n1, generation=2, lane=Lane.RAFT)
        former.write(framed(b"of the former"))
        writer.write(framed(b"of the newer"))
        await n1.events.until(lambda: bool(n1.events.frames))
        with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
            await asyncio.wait_for(former_reader.readexactly(1000), TIMEOUT_S)
        assert [frame for _, _, frame in n1.events.frames] == [b"of the newer"]
        former.close()
        writer.close()


async def test_a_newer_process_silences_the_former_one_even_if_it_was_dialled_first() -> None:
    async with Peer("n1") as n1, Peer("n2") as former, Peer("n2", boot_generation=2) as newer:
        former.connect(n1)
        await former.events.until(lambda: bool(former.events.connected))
        n1.connect(newer)
        await n1.events.until(lambda: bool(n1.events.connected))
        assert n1.transport._inbound.connected_lanes() == set()
        await former.events.until(lambda: "replaced, says n1" in former.events.order)


async def test_a_node_of_another_cluster_is_refused_on_both_sides_and_keeps_running() -> None:
    async with Peer("n1") as n1, Peer("n2", cluster_id="cluster-two") as n2:
        n1.connect(n2)
        await eventually(lambda: Refusal.WRONG_CLUSTER in n1.transport.counters.refusals)
        assert n2.transport.counters.refusals[Refusal.WRONG_CLUSTER] >= 1
        assert n1.events.order == []
        assert not n1.transport.send(n2.name, Lane.RAFT, b"x")


async def test_an_older_dial_can_not_take_a_lane_back() -> None:
    """Order across reconnects: a connection that was abandoned but arrives late must not be heard after its successor."""
    async with Peer("n1") as n1:
        _, writer = await greeted(n1, dial=5)
        await raw(n1, [hello_bytes("n1", dial=4)])
        assert n1.transport.counters.refusals == {Refusal.SUPERSEDED: 1}
        writer.write(framed(b"of dial 5"))
        await n1.events.until(lambda: n1.events.payloads(Lane.RAFT) == [b"of dial 5"])
        writer.close()


async def test_a_later_dial_silences_the_earlier_connection() -> None:
    async with Peer("n1") as n1:
        reader, writer = await greeted(n1, dial=5)
        _, later = await greeted(n1, dial=6)
        writer.write(framed(b"stale"))
        later.write(framed(b"current"))
        await n1.events.until(lambda: bool(n1.events.frames))
        with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
            await asyncio.wait_for(reader.readexactly(1000), TIMEOUT_S)
        assert n1.events.payloads(Lane.RAFT) == [b"current"]
        writer.close()
        later.close()


async def test_no_frame_is_delivered_twice_or_out_of_order_across_broken_connections() -> None:
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        number = 0
        for _ in range(5):
            connected_before = len(n1.events.connected)
            for _ in range(200):
                number += n1.transport.send(n2.name, Lane.RAFT, number.to_bytes(4, "big") * 50)
            await asyncio.sleep(0)
            outbound = n1.transport._links[n2.name].lanes[Lane.RAFT].connection
            assert outbound is not None
            outbound.abort()
            await n1.events.until(more_than(connected_before, n1.events.connected))
        assert n1.transport.send(n2.name, Lane.RAFT, b"last")
        await n2.events.until(lambda: n2.events.payloads(Lane.RAFT)[-1:] == [b"last"])
        received = [int.from_bytes(frame[:4], "big") for frame in n2.events.payloads(Lane.RAFT)[:-1]]
        assert received == sorted(set(received))


async def test_a_node_may_send_and_stop_from_inside_on_frame() -> None:
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)

        def answer(node: NodeId, lane: Lane, frame: bytes) -> None:
            n2.transport.send(node, lane, b"answer to " + frame)

        n2.events.react = answer
        n1.transport.send(n2.name, Lane.RAFT, b"question")
        await n1.events.until(lambda: bool(n1.events.payloads(Lane.RAFT)))
        assert n1.events.payloads(Lane.RAFT) == [b"answer to question"]


async def test_nothing_is_reported_after_stop() -> None:
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        await n1.transport.stop()
        order, frames = list(n1.events.order), len(n1.events.frames)
        n2.transport.send(n1.name, Lane.RAFT, b"too late")
        await n2.events.until(lambda: bool(n2.events.disconnected))
        assert (n1.events.order, len(n1.events.frames)) == (order, frames)


async def test_disconnect_closes_the_lanes_and_stops_dialling() -> None:
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        n1.transport.disconnect(n2.name)
        assert not n1.transport.send(n2.name, Lane.RAFT, b"x")
        await asyncio.sleep(3 * RETRY_FIRST_MS / 1000)
        assert n1.events.order == ["connected n2 1"]
        await eventually(lambda: not n2.transport._inbound.connected_lanes())


async def test_the_lane_of_heartbeats_is_dialled_before_the_others() -> None:
    lanes: list[int] = []
    dialled_alone = asyncio.get_running_loop().create_future()

    async def peer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        length, _ = HEADER.unpack(await reader.readexactly(HEADER.size))
        hello = decode_opening(await reader.readexactly(length))
        assert isinstance(hello, Hello)
        lanes.append(hello.lane)
        if hello.lane == Lane.LIVENESS:
            await asyncio.sleep(0.05)
            dialled_alone.set_result(lanes == [Lane.LIVENESS])
        writer.write(encode_opening(Hello(1, PROTOCOL_VERSION_MIN, CLUSTER, "n2", "n1", 1, 0, 1)))
        await reader.read()
        writer.close()

    server = await asyncio.start_server(peer, HOST, 0)
    async with server, Peer("n1") as n1:
        n1.transport.connect(NodeId("n2"), HOST, server.sockets[0].getsockname()[1])
        await n1.events.until(lambda: bool(n1.events.connected))
        assert await dialled_alone


async def test_the_same_refusal_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    """Nodes that do not fit together dial each other for ever."""
    with caplog.at_level("WARNING", logger="cluster.node.transport"):
        async with Peer("n1") as n1, Peer("n2", cluster_id="cluster-two") as n2:
            n1.connect(n2)
            await eventually(lambda: n2.transport.counters.refusals.get(Refusal.WRONG_CLUSTER, 0) > 2 * len(Lane))
    assert sorted(record.name.rpartition("_")[2] for record in caplog.records) == ["inbound", "outbound"]


async def test_a_peer_that_stops_responding_is_no_longer_reported_as_refusing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tcp_outbound, "HANDSHAKE_TIMEOUT_MS", 200)
    async with Peer("n1") as n1, Peer("n2", cluster_id="cluster-two") as n2:
        n1.connect(n2)
        await eventually(lambda: n1.transport.refusals == {n2.name: Refusal.WRONG_CLUSTER.value})
        with socket.create_server((HOST, 0)) as silent:
            n1.transport.connect(n2.name, HOST, silent.getsockname()[1])
            await eventually(lambda: n1.transport.counters.refusals.get(Refusal.HANDSHAKE_TIMEOUT, 0) >= len(Lane))
            assert n1.transport.refusals == {}


async def test_the_oldest_peers_are_accepted_until_a_newer_version_is_required() -> None:
    """A cluster that has decisions which an old release can not read must not let it lead."""
    hellos: list[Hello | Refused | object] = []
    large = bytes(BYTES_MIN)

    async def old(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        length, _ = HEADER.unpack(await reader.readexactly(HEADER.size))
        hellos.append(decode_opening(await reader.readexactly(length)))
        writer.write(encode_opening(Hello(1, PROTOCOL_VERSION_MIN, CLUSTER, "n9", "n1", 1, 0, 1)))
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            await reader.read()
        writer.close()

    server = await asyncio.start_server(old, HOST, 0)
    async with server, Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        n1.transport.connect(NodeId("n9"), HOST, server.sockets[0].getsockname()[1])
        await n1.events.until(lambda: (NodeId("n9"), 1) in n1.events.connected)
        reader, writer = await greeted(n1)
        assert n1.transport.versions == {n2.name: PROTOCOL_VERSION_MAX, NodeId("n9"): PROTOCOL_VERSION_MIN}
        assert {hello.version_min for hello in hellos if isinstance(hello, Hello)} == {PROTOCOL_VERSION_MIN}
        assert n1.transport.refusals == {}
        before = n1.transport.counters.bytes_sent
        assert n1.transport.send(n2.name, Lane.BULK, large)
        await n2.events.until(lambda: n2.events.payloads(Lane.BULK) == [large])
        assert n1.transport.counters.bytes_sent - before < 1_000, "large frames are compressed"

        n1.transport.require_version(PROTOCOL_VERSION_MAX)
        assert n1.transport.versions == {n2.name: PROTOCOL_VERSION_MAX}
        async with asyncio.timeout(TIMEOUT_S):
            with contextlib.suppress(ConnectionError):
                await reader.read()
        writer.close()
        answer = await raw(n1, [hello_bytes("n1")])
        assert decode_opening(answer[HEADER.size :]) == Refused(Refusal.VERSION_MISMATCH)
        await eventually(lambda: isinstance(hellos[-1], Hello) and hellos[-1].version_min == PROTOCOL_VERSION_MAX)
        await eventually(lambda: n1.transport.refusals == {NodeId("n9"): Refusal.VERSION_MISMATCH.value})
        assert n1.transport.send(n2.name, Lane.RAFT, b"still heard")
        await n2.events.until(lambda: n2.events.payloads(Lane.RAFT) == [b"still heard"])


def test_retries_start_at_50_ms_and_grow_with_jitter_to_one_second() -> None:
    backoff = Backoff(random.Random(3))
    waits = [backoff.after_failure() for _ in range(200)]
    assert waits[0] == RETRY_FIRST_MS
    assert all(later <= RETRY_MAX_MS for later in waits)
    assert min(waits[8:]) >= RETRY_MAX_MS * 0.6
    assert len(set(waits[8:])) > 50
    assert backoff.after_loss(lived_ms=STABLE_AFTER_MS - 1) > RETRY_FIRST_MS
    assert backoff.after_loss(lived_ms=STABLE_AFTER_MS) == 0
    assert backoff.after_failure() == RETRY_FIRST_MS


@pytest.mark.skipif(not hasattr(socket, "TCP_CONGESTION"), reason="only Linux lets a socket choose its congestion control")
async def test_only_the_bulk_connection_asks_for_bbr_and_works_without_it(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    def refuse(sock: socket.socket) -> None:
        asked.append(sock.getsockname())
        tune_for_bulk(Mock(setsockopt=Mock(side_effect=PermissionError)))

    monkeypatch.setattr("cluster.node.transport.tcp_outbound.tune_for_bulk", refuse)
    async with Peer("n1") as first, Peer("n2") as second:
        first.connect(second)
        await first.events.until(more_than(0, first.events.connected))
        assert asked == [first.transport._links["n2"].lanes[Lane.BULK].connection._transport.get_extra_info("sockname")]
