"""Tests for the order in which a node runs its turns and writes to its clients."""

from __future__ import annotations

import asyncio
import math
import random
from functools import partial
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from cluster.errors import Overloaded, StorageError
from cluster.foundation.config import NodeConfig
from cluster.foundation.session.operations import Consistency, Failure, Kind, Operation, Reply
from cluster.ids import NodeId
from cluster.node.backend import ClientStream, NodeStream
from cluster.node.core.outbox import Ready
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX, Lane
from cluster.node.loop import NodeLoop
from cluster.node.membership.gossip import NodeGossip
from cluster.node.membership.membership import Membership
from cluster.node.node import Node
from cluster.node.transport.tcp import TcpPeerTransport
from cluster.node.watchdogs.disk_space import LOOK_EVERY_BYTES, DiskSpace
from cluster.shard.messages.divergence import Resolution
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.storage.rocks import RocksEngine
from cluster.tools.local.ports import choose_ports
from tests.node.core.world import tallies

ROOMY = DiskSpace(NodeId("n1"), lambda _: 0, 0)


def quiet_core(**more: object) -> MagicMock:
    """A pump that has nothing to do."""
    core = MagicMock(busy=False, needs_sync=False, leader_changes=[], fenced="", deadline_ms=math.inf, **more)
    core.liveness.round = core.metadata.current.version = 0
    core.replica_set.divergences.reports.news = []
    core.clients.control = []
    core.has_unwritten = False
    return core


async def test_an_exception_in_a_delivery_fails_only_that_stream() -> None:
    core, fatal, error, delivered = quiet_core(), MagicMock(), KeyError("a bug"), []
    core.clients.streams.open.side_effect = [1, 2]
    loop = NodeLoop(core, MagicMock(), MagicMock(), "inline", ROOMY, fatal, MagicMock(), MagicMock())
    failing, other = loop.open_stream(MagicMock(side_effect=error)), loop.open_stream(delivered.extend)
    loop.carry_out(Ready(deliveries=[(failing, [Reply(1)]), (other, [Reply(2)])]))
    loop.stop()
    core.clients.streams.fail.assert_called_once_with(failing, error, [Reply(1)])
    assert delivered == [Reply(2)]


async def test_clients_get_their_answers_before_the_next_turn() -> None:
    """Even if there is work at once. The next turn may wait for the disk."""
    happened: list[str] = []
    wanted, over = asyncio.Event(), asyncio.Event()

    def step(_now_ms: float, _wall_ms: int) -> Ready:
        happened.append("turn")
        core.busy = len(happened) == 1
        if not core.busy:
            over.set()
        return Ready()

    core = quiet_core(step=step)
    core.apply.side_effect = lambda _now_ms: Ready(deliveries=[(core.clients.streams.open(), [Reply(1)])])

    async def client() -> None:
        """Writes as the streams of clients do: all that a connection has is written together, one iteration later."""
        await wanted.wait()
        asyncio.get_running_loop().call_soon(happened.append, "answer")

    loop = NodeLoop(core, MagicMock(), MagicMock(), "inline", ROOMY, MagicMock(), MagicMock(), MagicMock())
    loop.open_stream(lambda _events: wanted.set())
    writing = asyncio.create_task(client())
    await asyncio.sleep(0)
    loop.wake()
    async with asyncio.timeout(10):
        await asyncio.gather(writing, over.wait())
    loop.stop()
    assert happened == ["turn", "answer", "turn"]


async def test_an_oversized_frame_is_dropped_and_the_node_continues() -> None:
    over, failed = asyncio.Event(), MagicMock()
    failed.side_effect = lambda _error: over.set()
    core = quiet_core()
    core.step.return_value = Ready(frames=[(NodeId("n2"), Lane.BULK, bytes(FRAME_BYTES_MAX + 1))])
    core.apply.return_value = Ready()
    transport = TcpPeerTransport(
        cluster_id="c", node=NodeId("n1"), boot_generation=1, host="", port=0, events=MagicMock(), source=random.Random(1)
    )
    loop = NodeLoop(core, MagicMock(), transport, "inline", ROOMY, failed, MagicMock(), MagicMock())
    loop.on_turn.append(over.set)
    loop.wake()
    async with asyncio.timeout(10):
        await over.wait()
    loop.stop()
    failed.assert_not_called()
    assert [call.args[:2] for call in core.network.on_frame_lost.call_args_list] == [(NodeId("n2"), Lane.BULK)]


@pytest.mark.slow
async def test_a_node_that_stops_waits_for_a_store_that_stalls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    client, peer, gossip = choose_ports(1, 3)[0]
    ports = {"client_port": client, "peer_port": peer, "gossip_port": gossip}
    node = Node(NodeConfig(node_id="n1", data_dir=str(tmp_path / "d"), init="on", disk_free_bytes_min=0, **ports))
    stalls: list[Overloaded] = []
    write, stop = RocksEngine.write, NodeLoop.stop

    def write_unless_stalled(engine: RocksEngine, batch: Batch) -> None:
        if stalls:
            raise stalls.pop()
        write(engine, batch)

    def stop_and_stall(loop: NodeLoop) -> None:
        stop(loop)
        stalls.extend([Overloaded("the storage engine stalls")] * 2)

    monkeypatch.setattr(RocksEngine, "write", write_unless_stalled)
    monkeypatch.setattr(NodeLoop, "stop", stop_and_stall)
    await node.start()
    await node.stop()
    assert stalls == []
    await node.wait()
    RocksEngine.open(tmp_path / "d" / "store").close()


async def test_the_core_knows_immediately_that_a_write_has_filled_the_disk() -> None:
    """Before the next turn, frames may bring as much again."""
    left, over = [LOOK_EVERY_BYTES], asyncio.Event()
    disk = DiskSpace(NodeId("n1"), lambda _: left[-1], LOOK_EVERY_BYTES)
    batch = Batch()
    batch.put(Family.LOG, b"k", bytes(LOOK_EVERY_BYTES))
    core = quiet_core()
    core.step.return_value = Ready(write=1, batch=batch)
    core.apply.side_effect = lambda _now_ms: over.set() or Ready()
    engine = MagicMock()
    engine.write.side_effect = lambda _batch: left.append(0)
    loop = NodeLoop(core, engine, MagicMock(), "inline", disk, MagicMock(), MagicMock(), MagicMock())
    loop.wake()
    async with asyncio.timeout(10):
        await over.wait()
    loop.stop()
    told = [name for name, *_ in core.method_calls if name in ("step", "disk.set_room", "apply")]
    assert told[:4] == ["disk.set_room", "step", "disk.set_room", "apply"]
    assert [bool(call.args[0]) for call in core.disk.set_room.call_args_list[:2]] == [False, True]


async def test_what_was_saved_between_two_turns_is_written_before_the_step() -> None:
    over, core, engine, batch = asyncio.Event(), quiet_core(), MagicMock(), Batch()
    batch.put(Family.RECORDS, b"k", b"v")
    written: list[int] = []
    core.has_unwritten, core.flush.return_value = True, Ready(write=1, batch=batch)
    core.step.side_effect = lambda *_: written.append(engine.write.call_count) or Ready()
    core.apply.side_effect = lambda _now_ms: over.set() or Ready()
    loop = NodeLoop(core, engine, MagicMock(), "inline", ROOMY, MagicMock(), MagicMock(), MagicMock())
    loop.wake()
    async with asyncio.timeout(10):
        await over.wait()
    loop.stop()
    assert written[0] == 1


async def test_a_sync_in_the_thread_is_measured_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """Just the slow disks are synced there."""
    now_ms = [0.0]
    monkeypatch.setattr("cluster.node.loop.monotonic_ms", lambda: now_ms[-1])
    over, core, engine = asyncio.Event(), quiet_core(), MagicMock()

    def persisted(_write: int, _now_ms: float) -> Ready:
        core.needs_sync = False
        over.set()
        return Ready()

    core.needs_sync, core.on_persisted = True, persisted
    core.step.return_value = core.apply.return_value = Ready()
    engine.sync.side_effect = lambda: now_ms.append(256.0)
    loop = NodeLoop(core, engine, MagicMock(), "thread", ROOMY, MagicMock(), MagicMock(), MagicMock())
    loop.wake()
    async with asyncio.timeout(10):
        await over.wait()
    loop.stop()
    assert loop.sync_times.percentile(0.5, now_ms[-1]) == (1, 256.0)


async def test_one_fast_probe_ends_the_syncs_in_the_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    now_ms = [0.0]
    monkeypatch.setattr("cluster.node.loop.monotonic_ms", lambda: now_ms[-1])
    engine = MagicMock()
    loop = NodeLoop(quiet_core(), engine, MagicMock(), "auto", ROOMY, MagicMock(), MagicMock(), MagicMock())
    is_inline = []
    for took_ms in (10.0, 500.0, 10.0, 1.0):
        engine.sync.side_effect = partial(now_ms.append, now_ms[-1] + took_ms)
        loop._sync()
        is_inline.append(loop._syncs_inline)
    loop.stop()
    assert is_inline == [True, False, False, True]


async def test_the_timer_is_replaced_only_if_the_deadline_moves() -> None:
    core = quiet_core()
    loop = NodeLoop(core, MagicMock(), MagicMock(), "inline", ROOMY, MagicMock(), MagicMock(), MagicMock())
    timers = []
    for deadline_ms in (math.inf, math.inf, 0.0):
        core.deadline_ms = deadline_ms
        loop._schedule()
        timers.append(loop._timer)
    assert timers[0] is timers[1]
    assert [timer.cancelled() for timer in timers] == [True, True, False]
    loop.stop()


async def test_no_frame_of_an_output_overtakes_one_that_its_lane_rejected() -> None:
    """A small answer may fit where large deltas do not, but the peer must learn of their loss first."""
    n2, n3 = NodeId("n2"), NodeId("n3")
    others = [(n2, Lane.BULK, b"chunk"), (n3, Lane.RAFT, b"entries")]
    core, transport = quiet_core(), MagicMock()
    core.step.return_value = Ready(frames=[(n2, Lane.RAFT, b"large deltas"), (n2, Lane.RAFT, b"answer"), *others])
    core.apply.return_value = Ready()
    transport.send.side_effect = lambda _node, _lane, frame: len(frame) < 10
    loop = NodeLoop(core, MagicMock(), transport, "inline", ROOMY, MagicMock(), MagicMock(), MagicMock())
    loop.make_durable()
    loop.stop()
    assert [call.args for call in transport.send.call_args_list[1:]] == others
    assert [call.args[:2] for call in core.network.on_frame_lost.call_args_list] == [(n2, Lane.RAFT)]


async def test_metadata_is_followed_even_if_the_first_turn_ran_while_gossip_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The transport runs by then, and a refused dial causes a turn."""
    client, peer, gossip = choose_ports(1, 3)[0]
    ports = {"client_port": client, "peer_port": peer, "gossip_port": gossip}
    node = Node(NodeConfig(node_id="n1", data_dir=str(tmp_path / "d"), init="on", disk_free_bytes_min=0, **ports))
    follow, start = MagicMock(), NodeGossip.start

    async def start_after_a_turn(gossip: NodeGossip) -> None:
        node.on_disconnected(NodeId("n2"), True)
        await start(gossip)
        assert node.loop.turns
        monkeypatch.setattr(Membership, "follow", follow)

    monkeypatch.setattr(NodeGossip, "start", start_after_a_turn)
    await node.start()
    node.loop.make_durable()
    followed = follow.called
    await node.stop()
    assert followed


async def test_an_engine_that_fails_while_operations_are_routed_ends_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that continued would never answer the operations that arrived together with the read."""
    _, client = tallies("a", nodes=1, shards=1)
    error, failed = StorageError("input/output error"), MagicMock()
    monkeypatch.setattr(MemoryEngine, "get", MagicMock(side_effect=error))
    loop = NodeLoop(client.node.core, MagicMock(), MagicMock(), "inline", ROOMY, failed, MagicMock(), MagicMock())
    NodeStream(loop, MagicMock()).submit([client.operation(Kind.READ, "b", consistency=Consistency.ANY)])
    loop.stop()
    failed.assert_called_once_with(error)


async def test_a_client_stream_counts_the_calls_that_were_refused() -> None:
    loop = MagicMock()
    times = MagicMock(refused=0)
    ClientStream(loop, MagicMock(), times).submit([Operation(1, Kind.READ, "notes", "a", "ann@acme")])
    (deliver,) = loop.open_stream.call_args.args
    deliver([Reply(number, failure=Failure("UNAVAILABLE", "", True, "no")) for number in (1, 2)])
    assert times.refused == 1


async def test_long_work_is_measured_and_only_its_own_duration_counts_as_a_standstill(monkeypatch: pytest.MonkeyPatch) -> None:
    core = quiet_core()
    clock = MagicMock(return_value=0.0)
    monkeypatch.setattr("cluster.node.loop.monotonic_ms", clock)
    loop = NodeLoop(core, MagicMock(), MagicMock(), "inline", ROOMY, MagicMock(), MagicMock(), MagicMock())

    clock.return_value = 60_000.0
    loop.run_long(lambda: clock.configure_mock(return_value=62_000.0))
    loop.stop()
    core.network.stood_still.assert_called_once_with(60_000, 62_000)
    core.context.work.record_turn.assert_called_once_with(2)


@pytest.mark.parametrize("remedy", list(Resolution))
async def test_a_divergence_is_logged_as_an_error_unless_it_was_healed(
    remedy: Resolution, caplog: pytest.LogCaptureFixture
) -> None:
    core = quiet_core()
    core.replica_set.divergences.reports.news = [MagicMock(remedy=remedy)]
    loop = NodeLoop(core, MagicMock(), MagicMock(), "inline", ROOMY, MagicMock(), MagicMock(), MagicMock())
    loop._log_divergences()
    loop.stop()
    assert [record.levelname for record in caplog.records] == ["WARNING" if remedy is Resolution.HEALED else "ERROR"]


async def test_the_idle_time_before_a_turn_is_no_standstill(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = MagicMock(return_value=0.0)
    monkeypatch.setattr("cluster.node.loop.monotonic_ms", clock)
    core = quiet_core(step=lambda now_ms, wall_ms: Ready(), apply=lambda now_ms: Ready())
    loop = NodeLoop(core, MagicMock(), MagicMock(), "inline", ROOMY, pytest.fail, MagicMock(), MagicMock())

    clock.return_value = 60_000.0
    turns = loop.turns
    loop.wake()
    for _ in range(3):
        await asyncio.sleep(0)
    loop.stop()
    assert loop.turns > turns
    core.network.stood_still.assert_not_called()


async def test_the_timer_of_a_deadline_never_fires_before_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.node.loop.monotonic_ms", lambda: 0.0)
    core = quiet_core(step=lambda now_ms, wall_ms: Ready(), apply=lambda now_ms: Ready())
    core.deadline_ms = 10.9
    loop = NodeLoop(core, MagicMock(), MagicMock(), "inline", ROOMY, pytest.fail, MagicMock(), MagicMock())
    with monkeypatch.context() as patch:
        call_later = MagicMock()
        patch.setattr(asyncio.get_running_loop(), "call_later", call_later)
        loop.wake()
        for _ in range(3):
            await asyncio.sleep(0)
        loop.stop()
    assert call_later.call_args.args[0] * 1000 >= core.deadline_ms
