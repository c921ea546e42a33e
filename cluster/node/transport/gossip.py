"""The sockets, clock and timer that drive the gossip state machine. Datagrams use UDP; syncs and stream probes use TCP.

Both listen on the same port number. A stream carries one request and one response, each a length (u32, little-endian) followed
by a packet. A length of 0 means that there is no response. In a secure cluster, all packets are encrypted and authenticated
(`cluster.foundation.security.gossip_encryption`), and those that fail verification never reach the state machine.

The state machine makes all decisions and accepts arbitrary bytes. Host names are resolved in the background, and datagrams to a
name that is not resolved yet are dropped, which gossip tolerates. Datagrams to an IP address of the other family are dropped
too, because a node has only one UDP socket. Streams still reach such a node.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import logging
import socket
import struct
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from cluster.foundation.http2.dual_stack import (
    MAPPED_PREFIX,
    accepts_both,
    bind_both,
    bindable_host,
    create_server,
    is_dual_stack,
    unmap_address,
)
from cluster.foundation.http2.listening import stop_listening
from cluster.foundation.logs import log_event
from cluster.gossip.core import Gossip
from cluster.gossip.effects import (
    Awake,
    Cut,
    Datagram,
    DataPath,
    Endpoint,
    Event,
    Leave,
    MemberChange,
    Removed,
    SetHints,
    SetLoad,
    SetSeeds,
    StreamFailed,
    StreamReplied,
    StreamRequest,
    StreamRequested,
    Tick,
)
from cluster.gossip.messages import STREAM_BYTES_MAX, VERSION_MAX, VERSION_MIN, ForeignVersion, Load
from cluster.ids import NodeId
from cluster.node.transport.dialling import dial, hang_up
from cluster.node.transport.patience import note_progress, patience

if TYPE_CHECKING:
    from cluster.foundation.security.gossip_encryption import GossipCipher

STREAM_TIMEOUT_MS: Final = 2_000
"""The maximum lifetime of an accepted stream, and how long a stream that this node opens may go without progress."""
STREAMS_ACCEPTED_MAX: Final = 128
"""The maximum number of concurrent inbound streams, since many nodes sync after a partition. Further streams are closed without
a response.
"""
RESOLVED_MS: Final = 30_000
"""How long a resolved address is cached."""
RESOLVED_MAX: Final = 4096
FOREVER_MS: Final = 1 << 62
"""The cache expiry time for a literal IP address, which never needs resolving."""
LEAVE_MS_MAX: Final = 1_000
FOREIGN_VERSIONS_LOGGED_MAX: Final = 16
"""The maximum number of unsupported version ranges that are logged, once each."""
OWN_VERSIONS: Final = (VERSION_MIN, VERSION_MAX)

_LENGTH = struct.Struct("<I")
_log = logging.getLogger(__name__)


def clock_ms() -> int:
    """Return the running event loop's time, which is the clock that the gossip state machine must use."""
    return int(asyncio.get_running_loop().time() * 1000)


@dataclass(slots=True)
class GossipCounters:
    """Gossip traffic counters since startup. Messages that the state machine rejected are counted in `Gossip.refusals`."""

    datagrams_sent: int = 0
    bytes_sent: int = 0
    datagrams_received: int = 0
    datagrams_unsent: int = 0
    streams_refused: int = 0


class GossipTransport:
    """A driver that runs the gossip state machine on UDP and TCP sockets. Not thread-safe.

    core: the state machine, which must use `clock_ms()` as its clock.
    host, port: the listen address for both datagrams and streams.
    on_changes: called with the member changes whenever the state machine reports any. It may call back into this object.
    on_cut: called with each batch of changes to the published membership.
    data_path: returns a node's boot generation and reachability as seen on the Raft connections, or None if they are unknown.
    seal: if set, encrypts all outgoing packets and drops incoming ones that fail authentication.
    """

    def __init__(
        self,
        core: Gossip,
        *,
        host: str,
        port: int,
        on_changes: Callable[[list[MemberChange]], None],
        on_cut: Callable[[Cut], None] = lambda cut: None,
        data_path: Callable[[NodeId], tuple[int, bool] | None] = lambda node: None,
        seal: GossipCipher | None = None,
    ) -> None:
        self.core = core
        self.host = host
        self.port = port
        self.counters = GossipCounters()
        self._on_changes = on_changes
        self._on_cut = on_cut
        self._data_path = data_path
        self._seal = seal

        self._stream_bytes_max = STREAM_BYTES_MAX
        if seal is not None:
            core.reserve(seal.overhead)
            self._stream_bytes_max += seal.overhead

        self._drops_logged: set[str] = set()
        self._foreign: set[ForeignVersion] = set()
        self._udp: asyncio.DatagramTransport | None = None
        self._server: asyncio.Server | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._armed_ms = -1
        self._tasks: set[asyncio.Task[None]] = set()
        self._streams: dict[int, tuple[asyncio.StreamWriter, bytes]] = {}
        """The open inbound streams, each with the nonce of its request. The nonce is empty in a plain cluster."""
        self._last_stream = 0
        self._resolver = _Resolver()

    async def start(self) -> None:
        """Start listening and gossiping. Raises OSError if the address is in use. A failed or cancelled start keeps no port."""
        assert self._server is None, "started twice"
        sock = await bind_udp(self.host, self.port)
        if is_dual_stack(self.host) and accepts_both(sock):
            self._resolver.family = socket.AF_UNSPEC
        else:
            self._resolver.family = sock.family

        try:
            await asyncio.get_running_loop().create_datagram_endpoint(lambda: _Datagrams(self), sock=sock)
            self._server = await create_server(self._accept, self.host, self.port)
        except BaseException:
            if self._udp is None:
                sock.close()
            await self.stop()
            raise
        self.step(Tick())

    async def stop(self) -> None:
        """Close all sockets without notifying other nodes. No callback runs afterwards."""
        server = self._server
        self._server = None
        if self._timer is not None:
            self._timer.cancel()
        if self._udp is not None:
            self._udp.close()
            self._udp = None
        if server is not None:
            await stop_listening(server)
        await asyncio.sleep(0)  # the UDP transport closes its socket in the next turn

        tasks = [*self._tasks, *self._resolver.tasks]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

        for writer, _ in self._streams.values():
            writer.transport.abort()
        self._streams.clear()
        if server is not None:
            await server.wait_closed()

    async def leave(self) -> None:
        """Announce that this node is leaving, and wait up to LEAVE_MS_MAX for the update to spread. Call `stop` next.

        The wait ends if no other live node remains, because all nodes may be stopping at the same time.
        """
        self.step(Leave())
        until_ms = clock_ms() + LEAVE_MS_MAX
        core = self.core
        while core.updates_waiting and not core.alone and clock_ms() < until_ms:  # noqa: ASYNC110 - the core's own timer drains it
            await asyncio.sleep(0.02)

    def awake(self) -> None:
        """Do work that is due soon while the process is already awake (see `Awake`)."""
        if self._server is not None and self.core.early_ms <= clock_ms():
            self.step(Awake())

    def set_hints(self, hints: bytes) -> None:
        """Gossip new hints. Raises TooLarge, without changing any state, if they are too long."""
        self.step(SetHints(hints))

    def set_load(self, load: Load) -> None:
        """Gossip this node's load."""
        self.step(SetLoad(load))

    def set_seeds(self, seeds: Iterable[Endpoint]) -> None:
        """Replace the seed addresses."""
        self.step(SetSeeds(tuple(seeds)))

    def remove(self, nodes: Iterable[NodeId], members_epoch: int) -> None:
        """Report nodes that were removed from the cluster, as of version `members_epoch` of the node registry."""
        self.step(Removed(tuple(nodes), members_epoch))

    def step(self, event: Event) -> None:
        """Step the state machine with an event and carry out its effects. Does nothing after `stop`."""
        if self._server is None:
            return

        effects = self.core.step(event, clock_ms())
        for target, data in effects.datagrams:
            self._send(target, data)
        for request in effects.requests:
            task = asyncio.create_task(self._request(request))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        for reply in effects.replies:
            writer, question = self._streams.get(reply.stream, (None, b""))
            if writer is not None:
                data = self._encrypt(reply.data, question) if reply.data else b""
                writer.write(_LENGTH.pack(len(data)) + data)
        self._arm()

        if effects.changes:
            self._on_changes(effects.changes)
        if effects.cut is not None:
            self._on_cut(effects.cut)
        if (
            effects.foreign is not None
            and effects.foreign not in self._foreign
            and len(self._foreign) < FOREIGN_VERSIONS_LOGGED_MAX
        ):
            self._foreign.add(effects.foreign)
            low = effects.foreign.version_min
            high = effects.foreign.version_max
            _log.warning(
                "a peer uses gossip versions %(low)d to %(high)d, but this release supports %(own_low)d to %(own_high)d",
                log_event("gossip_version_unknown", low=low, high=high, own_low=OWN_VERSIONS[0], own_high=OWN_VERSIONS[1]),
            )

        for node in effects.data_paths:
            known = self._data_path(node)
            if known is not None:
                self.step(DataPath(node, *known))

    def _arm(self) -> None:
        if self.core.deadline_ms == self._armed_ms:
            return
        if self._timer is not None:
            self._timer.cancel()
        self._armed_ms = self.core.deadline_ms
        self._timer = asyncio.get_running_loop().call_at(self._armed_ms / 1000, self._on_deadline)

    def _on_deadline(self) -> None:
        self._armed_ms = -1
        self.step(Tick())

    # -- datagrams ---------------------------------------------------------------------------------------------------

    def _send(self, target: Endpoint, data: bytes) -> None:
        address = self._resolver.address(target[0])
        if self._udp is None or self._udp.is_closing() or address is None:
            self.counters.datagrams_unsent += 1
            return
        data = self._encrypt(data)
        self._udp.sendto(data, (address, target[1]))
        self.counters.datagrams_sent += 1
        self.counters.bytes_sent += len(data)

    def on_udp_opened(self, udp: asyncio.DatagramTransport) -> None:
        """Take ownership of the UDP transport.

        If `create_datagram_endpoint` is cancelled, uvloop neither returns nor closes it, and closing its socket has no effect.
        """
        self._udp = udp

    def on_datagram(self, source: Endpoint, data: bytes) -> None:
        self.counters.datagrams_received += 1
        opened = self._decrypt(data, source)
        if opened is not None:
            self.step(Datagram(source, opened))

    # -- encryption --------------------------------------------------------------------------------------------------

    def _encrypt(self, data: bytes, question: bytes = b"") -> bytes:
        return data if self._seal is None else self._seal.seal(data, question)

    def _decrypt(self, data: bytes, source: object, question: bytes = b"") -> bytes | None:
        """Decrypt a packet, or return None if it is dropped. The first drop for each reason is logged."""
        if self._seal is None:
            return data

        opened = self._seal.open(data, question)
        if opened is None:
            for reason in self._seal.dropped.keys() - self._drops_logged:
                self._drops_logged.add(reason)
                level = logging.WARNING if reason.needs_attention else logging.INFO
                _log.log(
                    level,
                    "dropped gossip from %(source)s: %(reason)s; further drops for this reason are counted but not logged",
                    log_event("gossip_dropped", source=source, reason=reason),
                )
        return opened

    # -- streams -----------------------------------------------------------------------------------------------------

    async def _request(self, request: StreamRequest) -> None:
        data: bytes | None = None
        question = self._encrypt(request.data)
        try:
            async with patience(STREAM_TIMEOUT_MS / 1000):
                connect = partial(asyncio.open_connection, limit=self._stream_bytes_max)
                reader, writer = await dial(*request.target, STREAM_TIMEOUT_MS, connect)
                try:
                    writer.write(_LENGTH.pack(len(question)) + question)
                    data = await _read_frame(reader, self._stream_bytes_max)
                finally:
                    hang_up(writer)
        except (OSError, ValueError, TimeoutError, asyncio.IncompleteReadError) as error:
            _log.debug(
                "gossip stream to %(target)s failed: %(why)r",
                log_event("gossip_stream_failed", target=request.target, why=error),
            )

        if data and self._seal is not None:
            data = self._decrypt(data, request.target, self._seal.nonce_of(question))
        if data:
            self.step(StreamReplied(request.request, data))
        else:
            self.step(StreamFailed(request.request))

    def _accept(self) -> asyncio.StreamReaderProtocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(self._stream_bytes_max), self._serve)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._server is None or len(self._streams) >= STREAMS_ACCEPTED_MAX:
            self.counters.streams_refused += 1
            writer.transport.abort()
            return

        self._last_stream += 1
        stream = self._last_stream
        self._streams[stream] = (writer, b"")
        source = None
        with contextlib.suppress(AttributeError):  # uvloop raises it once the connection is lost
            source = unmap_address(writer.get_extra_info("peername"))

        try:
            async with asyncio.timeout(STREAM_TIMEOUT_MS / 1000):
                question = await _read_frame(reader, self._stream_bytes_max)
                data = self._decrypt(question, source)
                if data is None:
                    raise ValueError("the packet failed authentication")
                if self._seal is not None:
                    self._streams[stream] = (writer, self._seal.nonce_of(question))
                self.step(StreamRequested(stream, data))
                await writer.drain()
                await reader.read(1)  # wait for the peer to close
        except (OSError, ValueError, TimeoutError, asyncio.IncompleteReadError) as error:
            self.counters.streams_refused += 1
            _log.debug(
                "gossip stream from %(source)s failed: %(why)r", log_event("gossip_stream_failed", source=source, why=error)
            )
        finally:
            self._streams.pop(stream, None)
            hang_up(writer)


class _Datagrams(asyncio.DatagramProtocol):
    """The UDP protocol that passes datagrams to `GossipTransport`.

    It ignores ICMP errors, because gossip detects failed nodes with its own probes.
    """

    def __init__(self, owner: GossipTransport) -> None:
        self._owner = owner

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._owner.on_udp_opened(cast(asyncio.DatagramTransport, transport))

    def datagram_received(self, data: bytes, addr: tuple[str | object, int]) -> None:
        if (source := unmap_address(addr)) is not None:
            self._owner.on_datagram(source, data)


class _Resolver:
    """A cache of gossip host addresses that resolves names in the background."""

    __slots__ = ("_known", "family", "tasks")

    def __init__(self) -> None:
        self.family: int = socket.AF_INET
        """The family that the socket can send to, or AF_UNSPEC for both."""
        self.tasks: set[asyncio.Task[None]] = set()
        self._known: dict[str, tuple[str | None, int]] = {}
        """Host -> (address, expiry time). The address is None until it is resolved."""

    def address(self, host: str) -> str | None:
        """Return the IP address for datagrams to this host, or None if it is unresolved or of the wrong family."""
        known = self._known.get(host)
        if known is not None and known[1] > clock_ms():
            return known[0]

        if len(self._known) >= RESOLVED_MAX:
            self._known.clear()
        literal = _family_of(host)
        if literal is not None:
            address = self._destination(literal, host)
            self._known[host] = (address, FOREVER_MS)
            return address

        former = known[0] if known is not None else None
        self._known[host] = (former, clock_ms() + RESOLVED_MS)
        task = asyncio.create_task(self._resolve(host, former))
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return former

    async def _resolve(self, host: str, former: str | None) -> None:
        try:
            found = await asyncio.get_running_loop().getaddrinfo(host, 0, family=self.family, type=socket.SOCK_DGRAM)
        except (OSError, ValueError) as error:
            _log.info("cannot resolve gossip host %(host)s: %(why)s", log_event("gossip_host_unknown", host=host, why=error))
            self._known[host] = (former, clock_ms() + STREAM_TIMEOUT_MS)
            return
        over_ipv6 = (each for each in found if each[0] == socket.AF_INET6 and _has_ipv6_route(each[4]))
        family, _, _, _, address = next(over_ipv6, found[0])
        self._known[host] = (self._destination(family, cast(str, address[0])), clock_ms() + RESOLVED_MS)

    def _destination(self, family: int, address: str) -> str | None:
        if self.family == socket.AF_UNSPEC and family == socket.AF_INET:
            return MAPPED_PREFIX + address
        if self.family in (socket.AF_UNSPEC, family):
            return address
        return None  # uvloop raises an error for the other family


async def bind_udp(host: str, port: int) -> socket.socket:
    """Bind a node's UDP gossip socket. Raises OSError if the address is in use."""
    host = bindable_host(host)
    found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_DGRAM, flags=socket.AI_PASSIVE)
    family, kind, protocol, _, address = found[0]
    sock = socket.socket(family, kind, protocol)
    try:
        sock.setblocking(False)
        if is_dual_stack(host):
            bind_both(sock, host, port)
        else:
            sock.bind(address)
    except OSError:
        sock.close()
        raise
    return sock


def _has_ipv6_route(address: tuple[Any, ...]) -> bool:
    """Whether this machine can send to an IPv6 socket address. Connecting a UDP socket sends nothing."""
    try:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.connect((address[0], 1, *address[2:]))  # macOS rejects port 0
    except OSError:
        return False
    return True


def _family_of(host: str) -> int | None:
    """Return the address family of an IP address, or None for a host name."""
    try:
        version = ipaddress.ip_address(host).version
    except ValueError:
        return None
    return socket.AF_INET if version == 4 else socket.AF_INET6


async def _read_frame(reader: asyncio.StreamReader, bytes_max: int) -> bytes:
    """Read one length-prefixed frame. Raises ValueError if its length exceeds `bytes_max`."""
    (length,) = _LENGTH.unpack(await reader.readexactly(_LENGTH.size))
    if length > bytes_max:
        raise ValueError(f"frame of {length} bytes is too large")
    note_progress()
    return await reader.readexactly(length)
