"""Protects the HTTP servers of a node from other web sites, and from large or slow requests.

Callers on this machine are not authenticated, so a web site that is open in a browser here must not reach these servers. A
foreign name that resolves to this machine comes with a foreign Host (DNS rebinding), a foreign page with a foreign Origin, and
a foreign form cannot send JSON.

Invariant: the application never sees a refused request, but for one: it tells callers itself what is wrong with their proof.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from cluster.errors import ClusterError, InvalidRequest, Overloaded, PermissionDenied, TooLarge, Unavailable
from cluster.gateway import audit
from cluster.gateway.http_errors import answer_to
from cluster.http2.asgi import send_whole
from cluster.http2.unfinished import NO_ADDRESS, Client, Unfinished
from cluster.session.failures import failure_of

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]
Headers = Sequence[tuple[bytes, bytes]]

HOSTS: Final = ("127.0.0.1", "localhost", "[::1]")
DISCARD_BYTES_MAX: Final = 4 * 1024 * 1024
DISCARD_MS: Final = 1_000
"""How much, and for how long, is read of a body that was refused."""
POLICY: Final = b"content-security-policy"
CROWDED_RETRY_MS: Final = 1_000
STRANGER: Final = "moot.stranger"
"""In the scope of a request: its connection if the caller has no account, else None."""
_HOST_ALONE: Final = re.compile(rb"[A-Za-z0-9-]+(?:\.[A-Za-z0-9-]+)+")


@dataclass(frozen=True, slots=True)
class Rules:
    """body_bytes_max, body_timeout_ms: of one request. requests_max: in progress at one time, streams included. json_only:
    whether a POST without JSON is refused. headers: added to every response. streamed: the end of paths to which a client sends
    more than that; the application reads such a body itself.
    """

    body_bytes_max: int
    requests_max: int
    json_only: bool
    headers: tuple[tuple[bytes, bytes], ...]
    body_timeout_ms: int = 30_000
    streamed: str = ""


class Site:
    """The hosts and origins that belong to a server.

    port: that of the server. names: for a server with TLS, the host names and IP addresses by which clients reach it. Without
    TLS it is loopback. Host may have any port: there may be a load balancer, a tunnel or a container in between.

    Origin must be the same, or this server at its own port: a page of another server on this machine is a foreign one. A proxy
    on this machine may add TLS. With TLS of its own the server only wants one of the names there, because a proxy may send the
    node's own name as Host, while Origin names the proxy.

    listed: origins of other sites whose pages may use the cluster: "https://app.example". hosts: what counts as loopback, for a
    server without TLS that listens elsewhere too.
    """

    def __init__(
        self,
        port: int,
        names: Collection[str] | None = None,
        listed: Collection[str] = (),
        *,
        hosts: Collection[str] = HOSTS,
    ) -> None:
        self._local = tuple(hosts)
        self._listed = frozenset(origin.lower().encode() for origin in listed)
        self._names = None if names is None else tuple(dict.fromkeys(name.lower().strip("[]") for name in names))
        self._own_origins = {f"http://{host}:{port}".encode() for host in hosts}

    @property
    def is_secure(self) -> bool:
        """Whether the server has TLS."""
        return self._names is not None

    def check_host(self, headers: Headers) -> None:
        """Raises PermissionDenied for a request to another host."""
        hosts = [value for name, value in headers if name == b"host"]
        if self._names is None:
            if len(hosts) != 1 or not self._is_local(hosts[0]):
                raise PermissionDenied(f"this server answers to {' and '.join(self._local)} only")
        elif len(hosts) != 1 or _name_in(hosts[0]) not in self._names:
            names = ", ".join(self._names)
            raise PermissionDenied(f"this server answers to these names only: {names}", names=names)

    def check_origin(self, headers: Headers) -> None:
        """Raises PermissionDenied for a request of another site.

        Programs are no site: they name no origin, or like senders of CloudEvents a host alone, which no browser does.
        """
        origins = [value for name, value in headers if name == b"origin" and not _HOST_ALONE.fullmatch(value)]
        if not all(self._is_own(origin, headers) for origin in origins):
            why = "another site asked: this server answers to itself only"
            raise PermissionDenied(why) if self._names is None else PermissionDenied(why, names=", ".join(self._names))

    def is_open_to(self, headers: Headers, nodes: Iterable[str] = ()) -> bool:
        """Whether a request comes from a page of this cluster or of a listed site, or from a program, which names no origin.

        nodes: addresses of all nodes. A page whose own node is dead goes on at another one.
        """
        origins = [value for name, value in headers if name == b"origin"]
        return all(self._is_own(origin, headers) or origin in self._listed or self._is_of(nodes, origin) for origin in origins)

    def is_listed(self, origin: bytes) -> bool:
        """Whether this is the origin of another site whose pages may use the cluster."""
        return origin in self._listed

    def _is_local(self, host: bytes) -> bool:
        name, colon, port = host.decode("latin-1").lower().rpartition(":")
        return name in self._local and port.isdigit() if colon and not port.endswith("]") else port in self._local

    def _is_own(self, origin: bytes, headers: Headers) -> bool:
        if self._names is None:
            asked = [value for name, value in headers if name == b"host" and self._is_local(value)]
            return origin in self._own_origins or origin.removeprefix(b"https://").removeprefix(b"http://") in asked
        scheme, _, host = origin.partition(b"://")
        return scheme == b"https" and _name_in(host) in self._names

    def _is_of(self, nodes: Iterable[str], origin: bytes) -> bool:
        scheme, _, host = origin.decode("latin-1").partition("://")
        if self._names is None:
            name, _, port = host.rpartition(":")
            return scheme == "http" and name in HOSTS and port in {address.rpartition(":")[2] for address in nodes}
        return scheme == "https" and host in nodes


def client_of(scope: Scope) -> Client:
    """The connection of a caller."""
    host, port = scope.get("client") or NO_ADDRESS
    return host, port


def note_refusal(site: Site, scope: Mapping[str, Any]) -> None:
    """Have an audit line for a request that came by a foreign name or from a foreign site, in a secure cluster."""
    if site.is_secure:
        named = {name: value.decode("latin-1") for name, value in scope["headers"]}
        audit.refused_site((scope.get("client") or ("",))[0], named.get(b"origin") or named.get(b"host", ""))


def crowded() -> Overloaded:
    """The refusal of a request for which there is no room."""
    return Overloaded(
        "too many requests are unfinished here: finish some, or use a token",
        retry_after_ms=CROWDED_RETRY_MS,
        bound="unfinished_requests",
    )


class Guard:
    """Checks requests before an ASGI application gets them. site: its host and origins. allows: further directives for the
    policy of a page, by its path.

    has_account: looks at the headers before the body is read, and raises what is wrong with the caller's proof. Callers without
    an account are counted apart, and have only their part of `unfinished`.
    """

    def __init__(
        self,
        app: App,
        site: Site,
        rules: Rules,
        allows: Callable[[str], bytes] = lambda path: b"",
        *,
        has_account: Callable[[Scope], bool] = lambda scope: True,
        unfinished: Unfinished | None = None,
    ) -> None:
        self._app = app
        self._rules = rules
        self.site = site
        self._allows = allows
        self._has_account = has_account
        self._unfinished = unfinished or Unfinished()
        self._in_progress: dict[bool, set[int]] = {True: set(), False: set()}
        """Requests of callers with an account, and of others. These count when they are whole: before, they need a place."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request. Lifespan events pass; anything else that is not HTTP is closed."""
        if scope["type"] == "lifespan":
            await self._app(scope, receive, send)
            return
        if scope["type"] != "http":
            await send({"type": "websocket.close", "code": 1008})
            return
        try:
            self._check(scope)
        except ClusterError as error:
            if isinstance(error, PermissionDenied):
                note_refusal(self.site, scope)
            await self._refuse(scope, send, error)
            return
        try:
            has_account = self._has_account(scope)
        except ClusterError as error:
            await self._app(scope, _Unproven(error), self._with_headers(send, scope["path"]))
            return
        stranger = scope[STRANGER] = None if has_account else client_of(scope)
        try:
            if has_account:
                self._begin(scope, has_account=True)
            if self._rules.streamed and scope["path"].endswith(self._rules.streamed) and scope["method"] in ("POST", "PUT"):
                await self._app(scope, receive, self._with_headers(send, scope["path"]))
                return
            async with asyncio.timeout(self._rules.body_timeout_ms / 1000):
                body = await self._body(scope, receive, stranger)
            if not has_account:
                self._begin(scope, has_account=False)
        except TooLarge as error:
            await discard_body(receive)
            await self._refuse(scope, send, error)
        except TimeoutError:
            await self._refuse(scope, send, InvalidRequest("the body did not come in time"))
        except ClusterError as error:
            await self._refuse(scope, send, error)
        else:
            await self._app(scope, _Replayed(body, receive), self._with_headers(send, scope["path"]))
        finally:
            self.leave(scope)

    def admits(self, scope: Scope, size: int) -> bool:
        """Whether a request that has arrived whole breaks no rule. size: of its body."""
        try:
            self._check(scope)
        except ClusterError:
            return False
        return size <= self._rules.body_bytes_max

    def enter(self, scope: Scope, *, has_account: bool) -> bool:
        """Count a request as in progress, if there is room for it. If so, `leave` must follow."""
        in_progress = self._in_progress[has_account]
        if len(in_progress) >= self._rules.requests_max:
            return False
        in_progress.add(id(scope))
        return True

    def leave(self, scope: Scope) -> None:
        """The request is over."""
        for in_progress in self._in_progress.values():
            in_progress.discard(id(scope))

    def headers(self, path: str, status: int, given: Headers) -> Headers:
        """What a response has beside the headers of the application, whose own policy counts."""
        if any(name == POLICY for name, _ in given):
            return [(name, value) for name, value in self._rules.headers if name != POLICY]
        # A browser takes the headers of a 304 for those of the page that it has.
        if status != 304 and not any(name == b"content-type" and value.startswith(b"text/html") for name, value in given):
            return self._rules.headers
        allowed = self._allows(path)
        return [(name, value + allowed if name == POLICY else value) for name, value in self._rules.headers]

    def _begin(self, scope: Scope, *, has_account: bool) -> None:
        if not self.enter(scope, has_account=has_account):
            raise Unavailable(f"{self._rules.requests_max} requests are under way", retry_after_ms=CROWDED_RETRY_MS)

    def _check(self, scope: Scope) -> None:
        headers: list[tuple[bytes, bytes]] = scope["headers"]
        self.site.check_host(headers)
        self.site.check_origin(headers)
        site = [value for name, value in headers if name == b"sec-fetch-site"]
        if any(value not in (b"same-origin", b"none") for value in site) and not _follows_link(scope["method"], headers):
            raise PermissionDenied("another site asked: this server answers to itself only")
        if self._rules.json_only and scope["method"] == "POST":
            kinds = [value.partition(b";")[0].strip().lower() for name, value in headers if name == b"content-type"]
            if kinds != [b"application/json"]:
                raise InvalidRequest("a body is application/json")

    async def _body(self, scope: Scope, receive: Receive, stranger: Client | None) -> bytes:
        most = self._rules.body_bytes_max
        said = [value for name, value in scope["headers"] if name == b"content-length"]
        size = int(said[0]) if said and said[0].isdigit() and len(said[0]) < 16 else 0  # the HTTP parser refuses malformed ones
        if size > most:
            raise _too_large(most)
        has_place = self._unfinished.enter(stranger)
        body = bytearray()  # many small parts would take more memory than their text
        try:
            while True:
                # A request that is whole already needs no place, so nobody can keep visitors from pages.
                message = await receive() if has_place else _at_once(receive())
                if message["type"] == "http.disconnect":
                    raise InvalidRequest("the request ended before its body did")
                part = message.get("body", b"")
                if len(body) + len(part) > most:
                    raise _too_large(most)
                if not message.get("more_body", False):
                    return bytes(body + part)
                if not self._unfinished.hold(stranger, len(part)):
                    raise crowded()
                body += part
        finally:
            self._unfinished.release(stranger, len(body))
            if has_place:
                self._unfinished.leave(stranger)

    def _with_headers(self, send: Send, path: str) -> Send:
        async def sending(message: Message) -> None:
            if message["type"] == "http.response.start":
                given = message.get("headers", ())
                message["headers"] = [*given, *self.headers(path, message["status"], given)]
            await send(message)

        return sending

    async def _refuse(self, scope: Scope, send: Send, error: ClusterError) -> None:
        status, headers, body = answer_to(scope["headers"], failure_of(error))
        headers += self.headers(scope["path"], status, headers)
        await send_whole(send, status, headers, body)


def _follows_link(method: str, headers: Headers) -> bool:
    """Whether somebody opens a link in a window of its own. The site with the link cannot see it, and GET only reads.

    If the page has a service worker, that asks: then the destination is empty, which other sites cannot send with a link.
    """
    named = {name: value for name, value in headers if name.startswith(b"sec-fetch-")}
    opened = named.get(b"sec-fetch-mode") == b"navigate" and named.get(b"sec-fetch-dest") in (b"document", b"empty")
    return method == "GET" and opened


def _name_in(host: bytes) -> str:
    """The name or address in a header `host`, without its port."""
    text = host.decode("latin-1").lower()
    return text[1:].partition("]")[0] if text.startswith("[") else text.partition(":")[0]


async def discard_body(receive: Receive) -> None:
    """Read on for a while. If the connection closed while the client still sends, the client might not read the error."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(DISCARD_MS / 1000):
            passed = 0
            while passed < DISCARD_BYTES_MAX:
                message = await receive()
                passed += len(message.get("body", b""))
                if not message.get("more_body", False):
                    return


def _too_large(most: int) -> TooLarge:
    return TooLarge(f"a body has at most {most} bytes", limit="request_body_bytes_max")


def _at_once(receiving: Awaitable[Message]) -> Message:
    """What has arrived already. Raises Overloaded if one would have to wait."""
    steps = receiving.__await__()
    try:
        next(steps)
    except StopIteration as arrived:
        message: Message = arrived.value
        return message
    steps.close()
    raise crowded()


class _Unproven:
    """Gives the application what is wrong with the caller's proof, in place of the body."""

    def __init__(self, error: ClusterError) -> None:
        self._errors = [error]

    async def __call__(self) -> Message:
        raise self._errors.pop()  # kept here, it would keep all of this until the next garbage collection


class _Replayed:
    """Gives the application a body that the guard has read."""

    def __init__(self, body: bytes, receive: Receive) -> None:
        self._body: bytes | None = body
        self._receive = receive

    async def __call__(self) -> Message:
        if self._body is None:
            return await self._receive()
        body, self._body = self._body, None
        return {"type": "http.request", "body": body, "more_body": False}
