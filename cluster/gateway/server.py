"""The port for clients: DocumentService, AdminService, health and reflection over gRPC, and documents over HTTP.

It knows nothing of shards, Raft or disks, only the Backend protocol. So the same code serves a node, a test's in-memory backend
and a single-process development server.
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
import ssl
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import TYPE_CHECKING, Protocol

from google.protobuf.internal import api_implementation

from cluster.access import NO_ACCESS, Access
from cluster.errors import ConfigurationInvalid, Unavailable
from cluster.gateway import admin, documents, health, reflection
from cluster.gateway.backend import Backend
from cluster.gateway.calls import Identity, doubt_of
from cluster.gateway.entrance import Entrance
from cluster.gateway.grpc_errors import explained
from cluster.gateway.http_port import SharedPort
from cluster.gateway.identity import InsecureHeader
from cluster.gateway.limits import Limits
from cluster.gateway.refusing import crowded, without_tls
from cluster.gateway.session import STOPPING, Clock, Dependencies
from cluster.gateway.unauthenticated_streams import UnauthenticatedStreamLimiter
from cluster.http2.server import Http2Server
from cluster.logs import log_event
from cluster.session.spreading import RULES, SpreadRules, clients_to_move

if TYPE_CHECKING:
    from cluster.gateway.guard import App

logger = logging.getLogger(__name__)


class Client(Protocol):
    """Somebody with an open session. since_s: when the client came or was last asked to leave, by the event loop's clock. peer:
    the same for all that shares its connection.
    """

    since_s: float
    peer: str

    def send_on(self, gateway: str) -> None:
        """Ask the client to go on at another gateway."""
        ...


class Gateway:
    """A gRPC server over a backend. It can be started once.

    host: listening beyond loopback needs an `identity` that authenticates; the insecure header is refused there.
    also: further addresses of this machine, for a gateway without TLS. One that is taken is left out.
    port: 0 takes a free one. clock_ms: Unix milliseconds, for the times in session identities. Never goes back.
    grpc_server: has no effect. Programs of 0.2.0 may pass it.
    tls: see `cluster.security.tls.gateway_context`. names: host names and IP addresses by which clients reach a gateway with
    TLS; HTTP requests to others are refused. access: the newest decisions about access that the node knows.
    surroundings: what each new session is told about the cluster. origins: of other sites whose pages may connect.
    metrics: makes the application that shows them to observers of a secure cluster, if there is one.
    """

    def __init__(
        self,
        backend: Backend,
        host: str = "127.0.0.1",
        port: int = 0,
        *,
        also: Collection[str] = (),
        limits: Limits | None = None,
        identity: Identity | None = None,
        randomness: random.Random | None = None,
        clock_ms: Clock | None = None,
        grpc_server: str = "http2",
        tls: ssl.SSLContext | None = None,
        access: Callable[[], Access] | None = None,
        names: Collection[str] = ("127.0.0.1", "localhost"),
        dependencies: Callable[[], Dependencies] = Dependencies,
        origins: Collection[str] = (),
        metrics: Callable[[], App] | None = None,
    ) -> None:
        if api_implementation.Type() == "python":
            # The pure-Python parser recurses without a bound on nested messages (CVE-2025-4565). The compiled one has a bound.
            raise ConfigurationInvalid("the compiled protobuf runtime is needed to read untrusted bytes")
        self._host = host
        self._port = port
        self._also = also
        self._tls = tls
        self._random = randomness or random.Random()
        self._entrance = at = Entrance(backend, identity or InsecureHeader(host), limits, clock_ms, dependencies, self._random)
        access = access or (lambda: NO_ACCESS)
        services, places = (documents.SERVICE, admin.SERVICE), UnauthenticatedStreamLimiter()
        self._documents = documents.DocumentService(at)
        self._health = health.Health(at.backend, services, places)
        self._http = SharedPort(at, None if tls is None else names, origins, access, metrics)
        methods = {
            documents.SERVICE: self._documents.methods(),
            admin.SERVICE: admin.methods(at.backend, at.identity, access),
            health.SERVICE: self._health.methods(),
            **dict.fromkeys(reflection.SERVICES, reflection.methods((*services, health.SERVICE), places)),
        }
        self._server = Http2Server(
            {f"/{service}/{name}": method for service, named in methods.items() for name, method in named.items()},
            message_bytes_max=at.limits.frame_bytes_max,
            calls_max=at.limits.calls_max,
            connections_max=at.limits.connections_max,
            http1=self._http.protocol,
            app=self._http.app,
            direct=self._http.direct,
            explain=explained,
            doubt=partial(doubt_of, at.identity),
            introducing=f"/{documents.SERVICE}/Sessions",
            first=f"/{health.SERVICE}/Check",
            unfinished=at.unfinished,
            overflow=crowded(at.limits.connections_max),
        )
        self._is_serving = False

    async def start(self) -> int:
        """Listen. Returns the bound port. Raises Unavailable when the address cannot be bound."""
        assert not self._is_serving, "a gateway starts once"
        try:
            port = await self._server.listen(
                self._host.strip("[]"), self._port, self._tls, without_tls() if self._tls else None
            )
        except OSError as error:
            raise Unavailable(f"cannot listen on {self._host}:{self._port}: {error.strerror or error}") from error
        for host in self._also:
            await self._listen_too(host, port)
        self._http.serve_as(port)
        self._is_serving = True
        return port

    async def _listen_too(self, host: str, port: int) -> None:
        try:
            await self._server.listen_too(host, port)
        except OSError as error:
            logger.warning(
                "clients are told %(host)s:%(port)d, where this node cannot listen: %(why)s",
                log_event("announced_address_unusable", host=host, port=port, why=error.strerror or error),
            )

    @property
    def streams(self) -> Counter[str]:
        """How many streams each principal has open."""
        return self._entrance.backend.streams

    @property
    def clients(self) -> list[Client]:
        """All whose sessions are open here."""
        return [*self._documents.sessions, *self._documents.users, *self._http.pages]

    def spread(self, others: Sequence[tuple[str, int]], rules: SpreadRules = RULES) -> None:
        """Ask some clients to go on at other gateways if this one serves clearly more. others: see `clients_to_move`.

        Workers stay: what they work on would be given to others.
        """
        working = {worker.peer for worker in self._documents.workers}
        since_ms = {client: math.inf if client.peer in working else client.since_s * 1000 for client in self.clients}
        now_ms = asyncio.get_running_loop().time() * 1000
        for client, gateway in clients_to_move(since_ms, others, now_ms, self._random, rules):
            client.send_on(gateway)

    async def stop(self, grace_ms: int = 500) -> None:
        """Report NOT_SERVING, send clients of sessions to other gateways, and stop. Calls that take longer than `grace_ms`
        are cut.
        """
        if not self._is_serving:
            return
        self._health.stop()
        self._documents.leave(STOPPING)
        self._http.stop(STOPPING)
        await self._server.stop(grace_ms / 1000)
        self._entrance.unary.close()
        self._is_serving = False
