"""Tests for gossip cores on real sockets on 127.0.0.1.

Intervals are short and bounds are loose; the protocol's own bounds are tested in virtual time.
"""

from __future__ import annotations

import asyncio
import gc
import os
import random
import socket
import struct
import time
from collections import Counter

import pytest
import uvloop

from cluster.errors import TooLarge
from cluster.foundation.security.gossip_encryption import DropReason, GossipCipher
from cluster.gossip.config import GossipConfig
from cluster.gossip.core import Gossip
from cluster.gossip.effects import Cut, MemberChange
from cluster.gossip.messages import STREAM_BYTES_MAX, Address, RejectReason, State, Tags
from cluster.ids import NodeId
from cluster.node.transport import gossip
from cluster.node.transport.gossip import GossipTransport, clock_ms
from cluster.tools.local.ports import choose_ports
from tests.listening import TIMEOUT_S
from tests.node.transport.recorder import HOST, eventually
from tests.skipped_time import run

QUICK = GossipConfig(
    probe_interval_ms=200, probe_timeout_ms=80, gossip_interval_ms=20, sync_interval_ms=3_000, reconnect_interval_ms=400
)
KEY = bytes(range(32))


class RecordingSeal(GossipCipher):
    """Keeps what a node sends and hears, as somebody on the wire could."""

    def __init__(self, key: bytes) -> None:
        super().__init__(key, "real", clock_us=lambda: time.time_ns() // 1000, entropy=os.urandom)
        self.sent: list[bytes] = []
        self.heard: list[bytes] = []

    def seal(self, data: bytes, question: bytes = b"") -> bytes:
        self.sent.append(super().seal(data, question))
        return self.sent[-1]

    def open(self, sealed: bytes, question: bytes = b"") -> bytes | None:
        opened = super().open(sealed, question)
        if opened is not None:
            self.heard.append(sealed)
        return opened


class Member:
    """A node of the test: its port and name stay, its process may be replaced."""

    def __init__(
        self, name: str, seeds: list[int], *, port: int, generation: int = 1, host: str = HOST, key: bytes = b""
    ) -> None:
        self.name = NodeId(name)
        self.port = port
        self.generation = generation
        self.changes: list[MemberChange] = []
        self.cuts: list[Cut] = []
        self.data_paths: dict[NodeId, tuple[int, bool]] = {}
        """What the owner of the data path would say of other nodes."""
        core = Gossip(
            cluster_id="real",
            node=self.name,
            boot_generation=generation,
            address=Address(host, port, peer_port=1, client_port=2),
            tags=Tags("host", "zone"),
            seeds=tuple((host, seed) for seed in seeds),
            config=QUICK,
            source=random.Random(name),
            now_ms=clock_ms(),
        )
        self.seal = RecordingSeal(key or KEY)
        self.transport = GossipTransport(
            core,
            host=HOST,
            port=port,
            on_changes=self.changes.extend,
            on_cut=self.cuts.append,
            data_path=self.data_paths.get,
            seal=self.seal if key else None,
        )

    def holds(self, other: Member) -> State | None:
        member = self.transport.core.member(other.name)
        return member.state if member is not None and member.generation == other.generation else None

    async def __aenter__(self) -> Member:
        await self.transport.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.transport.stop()


def trio(host: str = HOST, keys: tuple[bytes, bytes, bytes] = (b"", b"", b"")) -> tuple[Member, Member, Member]:
    ports = [port for (port,) in choose_ports(3, 1)]
    first, second, third = (
        Member(f"n{i}", ports[:1] if i else [], port=port, host=host, key=keys[i]) for i, port in enumerate(ports)
    )
    return first, second, third


async def all_see_all(*members: Member) -> None:
    await eventually(lambda: all(a.holds(b) is State.ALIVE for a in members for b in members if a is not b))


@pytest.mark.slow
async def test_a_stopped_node_is_declared_dead_and_a_restarted_one_alive_again() -> None:
    n0, n1, n2 = trio()
    async with n0, n1:
        async with n2:
            await all_see_all(n0, n1, n2)
        await eventually(lambda: n0.holds(n2) is n1.holds(n2) is State.DEAD)
        await eventually(lambda: any(cut.down for cut in n0.cuts))
        assert n0.holds(n1) is n1.holds(n0) is State.ALIVE
        async with Member("n2", [n0.port], port=n2.port, generation=2) as again:
            await all_see_all(n0, n1, again)
    assert [view.node for cut in n0.cuts for view in cut.down] == [n2.name]
    states = [change.member.state for change in n0.changes if change.member.node == n2.name]
    assert [state for state in states if state is not State.SUSPECT] == [State.ALIVE, State.DEAD, State.ALIVE]


@pytest.mark.slow
async def test_the_metadata_of_a_node_reaches_its_peers() -> None:
    n0, n1, n2 = trio()
    async with n0, n1, n2:
        await all_see_all(n0, n1, n2)
        n2.transport.set_hints(b"leads 7")
        with pytest.raises(TooLarge):
            n2.transport.set_hints(bytes(1000))

        def heard(by: Member) -> bool:
            member = by.transport.core.member(n2.name)
            return member is not None and member.hints == b"leads 7"

        await eventually(lambda: heard(n0) and heard(n1))
        seen = n0.transport.core.member(n2.name)
        assert seen is not None
        assert (seen.address.peer_port, seen.address.client_port, seen.tags) == (1, 2, Tags("host", "zone"))


@pytest.mark.slow
async def test_a_node_that_announces_its_leave_is_marked_as_left() -> None:
    n0, n1, n2 = trio()
    async with n0, n1:
        async with n2:
            await all_see_all(n0, n1, n2)
            await n2.transport.leave()
        await eventually(lambda: n0.holds(n2) is n1.holds(n2) is State.LEFT)
        assert n0.holds(n1) is n1.holds(n0) is State.ALIVE


@pytest.mark.slow
async def test_a_node_without_peers_leaves_without_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gossip, "LEAVE_MS_MAX", 3_600_000)
    n0, _, _ = trio()
    async with n0:
        await asyncio.wait_for(n0.transport.leave(), TIMEOUT_S)
        assert n0.transport.core.updates_waiting, "nobody was told"


@pytest.mark.slow
async def test_removed_ids_are_forgotten_permanently() -> None:
    n0, n1, n2 = trio()
    async with n0, n1, n2:
        await all_see_all(n0, n1, n2)
        n0.transport.remove([n2.name], 1)
        await eventually(lambda: n0.transport.core.refusals[RejectReason.REMOVED] > 0)
        assert n0.holds(n2) is None


@pytest.mark.slow
async def test_streams_keep_a_node_alive_whose_datagrams_are_lost() -> None:
    """The fallback probe: a broken datagram path alone is no death."""
    n0, n1, n2 = trio()
    async with n0, n1, n2:
        await all_see_all(n0, n1, n2)
        assert n2.transport._udp is not None
        n2.transport._udp.close()
        received = n2.transport.counters.datagrams_received
        await asyncio.sleep(3 * (QUICK.suspicion_min_ms(3) + QUICK.probe_interval_ms) / 1000)
        assert n2.transport.counters.datagrams_received == received
        assert n2.transport.counters.datagrams_unsent > 0
        assert State.DEAD not in [change.member.state for change in n0.changes + n1.changes]


@pytest.mark.slow
async def test_a_node_that_only_the_data_path_reaches_is_alive_and_the_broken_paths_are_reported() -> None:
    """Gossip that is filtered and a data path that is not are told apart."""
    n0, n1, n2 = trio()
    async with n0, n1:
        async with n2:
            await all_see_all(n0, n1, n2)
            n0.data_paths[n2.name] = n1.data_paths[n2.name] = (1, True)
        wait_s = 2 * (QUICK.suspicion_min_ms(3) + 2 * QUICK.probe_interval_ms) / 1000
        await asyncio.sleep(wait_s)
        for observer in (n0, n1):
            assert State.DEAD not in [change.member.state for change in observer.changes]
            paths, _ = observer.transport.core.why(n2.name)  # type: ignore[misc]
            assert (paths.datagram, paths.stream, paths.data) == (False, False, True)
        n0.data_paths[n2.name] = n1.data_paths[n2.name] = (1, False)
        await eventually(lambda: n0.holds(n2) is n1.holds(n2) is State.DEAD)


@pytest.mark.slow
async def test_host_names_are_resolved() -> None:
    n0, n1, n2 = trio("localhost")
    async with n0, n1, n2:
        await all_see_all(n0, n1, n2)
        await eventually(lambda: all(n.transport.counters.datagrams_received > 5 for n in (n0, n1, n2)))
        assert n0.holds(n1) is n1.holds(n2) is n2.holds(n0) is State.ALIVE


@pytest.mark.slow
async def test_an_unknown_host_name_costs_its_datagrams_and_nothing_else() -> None:
    n0, n1, n2 = trio()
    async with n0, n1:
        await all_see_all(n0, n1)
        before = n0.transport.counters.datagrams_unsent
        n0.transport._send(("no-such-host.invalid", 1), b"x")
        assert n0.transport.counters.datagrams_unsent == before + 1
        async with n2:
            await all_see_all(n0, n1, n2)


@pytest.mark.slow
async def test_an_address_of_the_other_family_costs_its_datagrams_and_nothing_else() -> None:
    """uvloop raises an error for such an address."""
    n0, n1, n2 = trio()
    async with n0, n1:
        await all_see_all(n0, n1)
        before = n0.transport.counters.datagrams_unsent
        n0.transport._send(("::1", n2.port), b"x")
        assert n0.transport.counters.datagrams_unsent == before + 1
        async with n2:
            await all_see_all(n0, n1, n2)


@pytest.mark.slow
@pytest.mark.parametrize("host", [HOST, "localhost"])
async def test_a_dual_stack_node_exchanges_datagrams_with_ipv4_addresses(host: str) -> None:
    n0, n1, _ = trio(host)
    n0.transport.host = n1.transport.host = "::"
    async with n0, n1:
        await all_see_all(n0, n1)
        await eventually(lambda: all(each.transport.counters.datagrams_received for each in (n0, n1)))


@pytest.mark.slow
async def test_garbage_is_counted_and_harmless() -> None:
    n0, n1, n2 = trio()
    async with n0, n1, n2:
        await all_see_all(n0, n1, n2)
        source = random.Random(5)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stranger:
            for size in (0, 1, 4, 5, 100, 1400, 9000):
                stranger.sendto(source.randbytes(size), (HOST, n0.port))
        for written in (
            b"",
            b"\x01",
            struct.pack("<I", STREAM_BYTES_MAX + 1),
            struct.pack("<I", 5) + b"wrong",
            b"GET / HTTP/1.1\r\n",
        ):
            reader, writer = await asyncio.open_connection(HOST, n0.port)
            writer.write(written)
            writer.write_eof()
            async with asyncio.timeout(TIMEOUT_S):
                assert await reader.read() in (b"", bytes(4))
            writer.close()
        await eventually(lambda: n0.transport.core.refusals.total() >= 8)
        await eventually(lambda: n0.transport.counters.streams_refused >= 4)
        await all_see_all(n0, n1, n2)


@pytest.mark.slow
def test_probes_of_a_load_balancer_leave_nothing_in_the_log(caplog: pytest.LogCaptureFixture) -> None:
    """They reset their connections at once. The loop of nodes knows no address of a connection that is lost."""

    async def probe() -> None:
        async with trio()[0] as node:
            for _ in range(20):
                with socket.create_connection((HOST, node.port)) as probing:
                    probing.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            await eventually(lambda: node.transport.counters.streams_refused >= 20)

    uvloop.run(probe())
    gc.collect()  # tasks tell then of errors that nobody has asked for
    assert not caplog.records


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM], ids=["stream", "datagram"])
async def test_an_address_in_use_leaves_nothing_running(kind: socket.SocketKind) -> None:
    n0, n1, _ = trio()
    other = socket.SOCK_DGRAM if kind is socket.SOCK_STREAM else socket.SOCK_STREAM
    with socket.socket(socket.AF_INET, kind) as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)  # old connections linger
        taken.bind((HOST, n1.port))
        if kind is socket.SOCK_STREAM:
            taken.listen()
        with pytest.raises(OSError, match="ddress already in use"):
            await n1.transport.start()
        with socket.socket(socket.AF_INET, other) as free:
            free.bind((HOST, n1.port))
    async with n0, n1:
        await n1.transport.stop()
        assert n0.transport.core.members() == []


@pytest.mark.slow
async def test_nothing_is_reported_after_stop() -> None:
    n0, n1, n2 = trio()
    async with n1, n2:
        async with n0:
            await all_see_all(n0, n1, n2)
        count = len(n0.changes)
        deadline_ms = n0.transport.core.deadline_ms
        await eventually(lambda: n1.holds(n0) is n2.holds(n0) is State.DEAD)
        assert len(n0.changes) == count
        assert n0.transport.core.deadline_ms == deadline_ms


@pytest.mark.slow
async def test_sealed_gossip_is_readable_only_by_members() -> None:
    n0, n1, n2 = members = trio(keys=(KEY, KEY, KEY))
    async with n0, n1, n2:
        await all_see_all(*members)
        await eventually(lambda: all(member.transport.counters.datagrams_received > 3 for member in members))
        assert not sum((member.seal.dropped for member in members), Counter())
    sent = [data for member in members for data in member.seal.sent]
    assert not any(HOST.encode() in data for data in sent)


@pytest.mark.slow
@pytest.mark.parametrize("key", [b"", bytes(32)], ids=["plain", "another key"])
async def test_a_node_without_the_key_can_neither_send_nor_read_gossip(key: bytes, caplog: pytest.LogCaptureFixture) -> None:
    n0, stranger, _ = trio(keys=(KEY, key, KEY))
    async with n0, stranger:
        await eventually(lambda: n0.seal.dropped[DropReason.OTHER_KEY] > 1)
        assert n0.transport.core.members() == stranger.transport.core.members() == []
    assert caplog.text.count(DropReason.OTHER_KEY) == 1


@pytest.mark.slow
async def test_replayed_gossip_has_no_effect() -> None:
    n0, n1, _ = trio(keys=(KEY, KEY, KEY))
    async with n0, n1:
        await all_see_all(n0, n1)
        await eventually(lambda: n0.transport.counters.datagrams_received > 3)
        await n1.transport.stop()
        await eventually(lambda: n0.holds(n1) is State.DEAD)
        recorded, before = list(n0.seal.heard), n0.seal.dropped.total()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as thief:
            for data in recorded:
                thief.sendto(data, (HOST, n0.port))
        await eventually(lambda: n0.seal.dropped.total() == before + len(recorded))
        reader, writer = await asyncio.open_connection(HOST, n0.port)
        writer.write(struct.pack("<I", len(recorded[0])) + recorded[0])
        async with asyncio.timeout(TIMEOUT_S):
            assert await reader.read() == b""
        writer.close()
        assert n0.holds(n1) is State.DEAD


async def test_two_nodes_exchange_datagrams_and_free_their_ports_when_they_stop() -> None:
    n0, n1, _ = trio()
    async with n0, n1:
        await all_see_all(n0, n1)
        await eventually(lambda: all(each.transport.counters.datagrams_received for each in (n0, n1)))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind((HOST, n0.port))


async def test_a_stream_with_an_oversized_frame_is_closed() -> None:
    async with trio()[0] as node:
        reader, writer = await asyncio.open_connection(HOST, node.port)
        writer.write(struct.pack("<I", STREAM_BYTES_MAX + 1))
        async with asyncio.timeout(TIMEOUT_S):
            assert await reader.read() == b""
        writer.close()
        assert node.transport.counters.streams_refused == 1


@pytest.mark.parametrize(
    ("family", "found", "destination"),
    [
        (socket.AF_INET, [HOST], HOST),
        (socket.AF_INET, ["::1"], None),
        (socket.AF_UNSPEC, [HOST], f"::ffff:{HOST}"),
        (socket.AF_UNSPEC, [HOST, "::1"], "::1"),
    ],
)
def test_a_name_resolves_to_an_address_that_the_socket_can_send_to(family, found, destination) -> None:
    async def getaddrinfo(host, port, **_):
        return [(socket.AF_INET if each == HOST else socket.AF_INET6, 0, 0, "", (each, 0)) for each in found]

    async def resolve():
        asyncio.get_running_loop().getaddrinfo = getaddrinfo
        resolver = gossip._Resolver()
        resolver.family = family
        assert resolver.address("n2.test") is None, "a lookup delays no datagram"
        await asyncio.gather(*resolver.tasks)
        return resolver.address("n2.test")

    assert run(resolve()) == destination
