"""Sockets, clock and timer for the gossip core. Datagrams go over UDP, larger packets and probes of the stream path over TCP.

Both listen on the same port number. A stream carries one request and one response, each a length (u32, little-endian) and a
packet. A response of length 0 means that there is none. In a secure cluster datagrams and packets are sealed
(`cluster.security.sealing`); what is not is dropped before the core sees it.

All decisions are made by the core, which accepts any bytes. Host names are resolved in the background. Until a name is
resolved, datagrams to it are dropped; gossip tolerates lost datagrams. So are datagrams to an IP address of the other family:
a node has one UDP socket. Streams still reach such a node.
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
from typing import TYPE_CHECKING, Final, cast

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
from cluster.http2.listening import stop_listening
from cluster.ids import NodeId
from cluster.logs import log_event
from cluster.transport.dialling import dial

if TYPE_CHECKING:
    from cluster.security.sealing import Seal

STREAM_TIMEOUT_MS: Final = 2_000
"""From connecting, or accepting, to the end of a stream."""
STREAMS_ACCEPTED_MAX: Final = 128
"""Inbound streams at one time. Further ones are closed without an answer: after a partition many nodes compare their
members.
"""
RESOLVED_MS: Final = 30_000
"""How long the address of a host name is used before the name is resolved again."""
RESOLVED_MAX: Final = 4096
FOREVER_MS: Final = 1 << 62
"""Until when an IP address is valid, which needs no resolving."""
LEAVE_MS_MAX: Final = 1_000
FOREIGN_VERSIONS_LOGGED_MAX: Final = 16
"""Ranges of versions of other releases that are logged, each once."""
OWN_VERSIONS: Final = (VERSION_MIN, VERSION_MAX)

_LENGTH = struct.Struct("<I")
_log = logging.getLogger(__name__)


def clock_ms() -> int:
    """The clock of the running loop, which the core must be built with."""
    return int(asyncio.get_running_loop().time() * 1000)


@dataclass(slots=True)
class GossipCounters:
    """Totals since start. What the core refused is in `Gossip.refusals`."""

    datagrams_sent: int = 0
    bytes_sent: int = 0
    datagrams_received: int = 0
    bytes_received: int = 0
    datagrams_unsent: int = 0
    streams_failed: int = 0
    streams_refused: int = 0


class GossipTransport:
    """One gossip core on real sockets. Not thread safe.

    core: built with `clock_ms()` as its time. host, port: where to listen, for datagrams and streams. on_changes: called with
    changed opinions after the step that changed them; may call back into this object. on_cut: called with each change of the
    published view. data_path: a node's boot generation on the data path, and whether that reaches it now; None if the data path
    does not know the node. seal: with it everything is sealed, and only what is sealed is heard.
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
        seal: Seal | None = None,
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
        """The streams that are being answered, with the nonce of their question; that is empty in a plain cluster."""
        self._last_stream = 0
        self._resolver = _Resolver()

    async def start(self) -> None:
        """Listen and begin. Raises OSError if an address is taken; nothing is left running then."""
        assert self._server is None, "started twice"
        sock = await bind_udp(self.host, self.port)
        self._resolver.family = sock.family
        try:
            self._server = await asyncio.start_server(self._serve, self.host, self.port, limit=self._stream_bytes_max)
            self._udp, _ = await asyncio.get_running_loop().create_datagram_endpoint(lambda: _Datagrams(self), sock=sock)
        except OSError:
            sock.close()
            raise
        self.step(Tick())

    async def stop(self) -> None:
        """Close everything, without telling the other nodes. Nothing is called afterwards."""
        server, self._server = self._server, None
        if self._timer is not None:
            self._timer.cancel()
        if self._udp is not None:
            self._udp.close()
            self._udp = None
        if server is not None:
            await stop_listening(server)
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
        """Tell the other nodes that this one leaves, and wait until the message was passed on, LEAVE_MS_MAX at most. Do not
        wait when no other node is left: all may stop at the same time. Call `stop` next.
        """
        self.step(Leave())
        until_ms = clock_ms() + LEAVE_MS_MAX
        core = self.core
        while core.news_waiting and not core.alone and clock_ms() < until_ms:  # noqa: ASYNC110 - the core's own timer drains it
            await asyncio.sleep(0.02)

    def awake(self) -> None:
        """Do work that is due soon, because the process is awake now: see `Awake`."""
        if self._server is not None and self.core.early_ms <= clock_ms():
            self.step(Awake())

    def set_hints(self, hints: bytes) -> None:
        """Gossip new hints. Raises TooLarge; nothing was changed."""
        self.step(SetHints(hints))

    def set_load(self, load: Load) -> None:
        """Gossip this node's load."""
        self.step(SetLoad(load))

    def set_seeds(self, seeds: Iterable[Endpoint]) -> None:
        """Look for other nodes at these addresses."""
        self.step(SetSeeds(tuple(seeds)))

    def remove(self, nodes: Iterable[NodeId], members_epoch: int) -> None:
        """These nodes were removed from the cluster. members_epoch: of the registry that says so."""
        self.step(Removed(tuple(nodes), members_epoch))

    def step(self, event: Event) -> None:
        """Give the core an event and carry out its effects. Does nothing after `stop`."""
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
                data = self._sealed(reply.data, question) if reply.data else b""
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
            low, high = effects.foreign.version_min, effects.foreign.version_max
            _log.warning(
                "gossip: somebody speaks versions %(low)d to %(high)d, this release reads %(own_low)d to %(own_high)d",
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
        data = self._sealed(data)
        self._udp.sendto(data, (address, target[1]))
        self.counters.datagrams_sent += 1
        self.counters.bytes_sent += len(data)

    def on_datagram(self, source: Endpoint, data: bytes) -> None:
        self.counters.datagrams_received += 1
        self.counters.bytes_received += len(data)
        opened = self._opened(data, source)
        if opened is not None:
            self.step(Datagram(source, opened))

    # -- seals -------------------------------------------------------------------------------------------------------

    def _sealed(self, data: bytes, question: bytes = b"") -> bytes:
        return data if self._seal is None else self._seal.seal(data, question)

    def _opened(self, data: bytes, source: object, question: bytes = b"") -> bytes | None:
        """What another node sent; None if it is dropped. The first drop for each reason is logged."""
        if self._seal is None:
            return data
        opened = self._seal.open(data, question)
        if opened is None:
            for reason in self._seal.dropped.keys() - self._drops_logged:
                self._drops_logged.add(reason)
                level = logging.WARNING if reason.needs_attention else logging.INFO
                _log.log(
                    level,
                    "gossip from %(source)s is dropped: %(reason)s; more of this is only counted",
                    log_event("gossip_dropped", source=source, reason=reason),
                )
        return opened

    # -- streams -----------------------------------------------------------------------------------------------------

    async def _request(self, request: StreamRequest) -> None:
        data: bytes | None = None
        question = self._sealed(request.data)
        try:
            async with asyncio.timeout(STREAM_TIMEOUT_MS / 1000):
                connect = partial(asyncio.open_connection, limit=self._stream_bytes_max)
                reader, writer = await dial(*request.target, STREAM_TIMEOUT_MS, connect)
                try:
                    writer.write(_LENGTH.pack(len(question)) + question)
                    data = await _read_frame(reader, self._stream_bytes_max)
                finally:
                    writer.transport.abort()
        except (OSError, ValueError, TimeoutError, asyncio.IncompleteReadError) as error:
            _log.debug(
                "gossip stream to %(target)s: %(why)r", log_event("gossip_stream_failed", target=request.target, why=error)
            )
        if data and self._seal is not None:
            data = self._opened(data, request.target, self._seal.nonce_of(question))
        if data:
            self.step(StreamReplied(request.request, data))
        else:
            self.counters.streams_failed += 1
            self.step(StreamFailed(request.request))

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
            source = writer.get_extra_info("peername")
        try:
            async with asyncio.timeout(STREAM_TIMEOUT_MS / 1000):
                question = await _read_frame(reader, self._stream_bytes_max)
                data = self._opened(question, source)
                if data is None:
                    raise ValueError("not sealed by this cluster")
                if self._seal is not None:
                    self._streams[stream] = (writer, self._seal.nonce_of(question))
                self.step(StreamRequested(stream, data))
                await writer.drain()
                await reader.read(1)  # until the other side closes
        except (OSError, ValueError, TimeoutError, asyncio.IncompleteReadError) as error:
            self.counters.streams_refused += 1
            _log.debug("gossip stream from %(source)s: %(why)r", log_event("gossip_stream_failed", source=source, why=error))
        finally:
            self._streams.pop(stream, None)
            writer.transport.abort()


class _Datagrams(asyncio.DatagramProtocol):
    """Passes datagrams to the transport. ICMP errors are ignored: the core detects failures by itself."""

    def __init__(self, owner: GossipTransport) -> None:
        self._owner = owner

    def datagram_received(self, data: bytes, addr: tuple[str | object, int]) -> None:
        self._owner.on_datagram((str(addr[0]), addr[1]), data)


class _Resolver:
    """Resolves host names in the background, and keeps their addresses."""

    __slots__ = ("_known", "family", "tasks")

    def __init__(self) -> None:
        self.family: int = socket.AF_INET
        self.tasks: set[asyncio.Task[None]] = set()
        self._known: dict[str, tuple[str | None, int]] = {}
        """Host -> (address, time until which it is valid). The address is None while it is not known."""

    def address(self, host: str) -> str | None:
        """Where datagrams for this host go; None if it is not known, or the socket cannot send there."""
        known = self._known.get(host)
        if known is not None and known[1] > clock_ms():
            return known[0]
        if len(self._known) >= RESOLVED_MAX:
            self._known.clear()
        literal = _family_of(host)
        if literal is not None:
            address = host if literal == self.family else None  # uvloop raises an error for the other family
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
            _log.info("gossip host %(host)s: %(why)s", log_event("gossip_host_unknown", host=host, why=error))
            self._known[host] = (former, clock_ms() + STREAM_TIMEOUT_MS)
            return
        self._known[host] = (cast(str, found[0][4][0]), clock_ms() + RESOLVED_MS)


async def bind_udp(host: str, port: int) -> socket.socket:
    """A socket for the datagrams of a node. Raises OSError if the address is taken."""
    found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_DGRAM, flags=socket.AI_PASSIVE)
    family, kind, protocol, _, address = found[0]
    sock = socket.socket(family, kind, protocol)
    try:
        sock.setblocking(False)
        sock.bind(address)
    except OSError:
        sock.close()
        raise
    return sock


def _family_of(host: str) -> int | None:
    """The address family of an IP address; None for a host name."""
    try:
        version = ipaddress.ip_address(host).version
    except ValueError:
        return None
    return socket.AF_INET if version == 4 else socket.AF_INET6


async def _read_frame(reader: asyncio.StreamReader, bytes_max: int) -> bytes:
    """One length-prefixed frame. Raises ValueError if it announces more than that."""
    (length,) = _LENGTH.unpack(await reader.readexactly(_LENGTH.size))
    if length > bytes_max:
        raise ValueError(f"frame of {length} bytes")
    return await reader.readexactly(length)
