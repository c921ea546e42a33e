"""Protects a node's HTTP servers against cross-site requests, and against oversized or slow requests.

Local callers are not authenticated, so a website that is open in a local browser must not reach these servers. The guard
detects DNS rebinding by the Host header and cross-site requests by the Origin header. A cross-site form cannot send JSON.

Invariant: the application never sees a rejected request, except after failed authentication, which it reports itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from cluster.documents.http.response_headers import PUBLIC_FOREVER
from cluster.errors import ClusterError, InvalidRequest, PermissionDenied, TooLarge, Unavailable
from cluster.foundation.http2.addresses import split_or_empty
from cluster.foundation.http2.server.asgi import send_whole
from cluster.foundation.http2.server.request_budget import NO_ADDRESS, Client, RequestBudget
from cluster.foundation.session.failures import failure_of
from cluster.router.auth import audit
from cluster.router.http import virtual_hosts
from cluster.router.http.responses.errors import answer_to
from cluster.router.limits import CROWDED_RETRY_MS, too_many_incomplete_requests

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]
Headers = Sequence[tuple[bytes, bytes]]

HOSTS: Final = ("127.0.0.1", "localhost", "[::1]")
DISCARD_BYTES_MAX: Final = 4 * 1024 * 1024
DISCARD_MS: Final = 1_000
"""How much of a rejected body is read and discarded, and for how long."""
POLICY: Final = b"content-security-policy"
BY_ENCODING: Final = (b"vary", b"accept-encoding")
_PUBLIC: Final = (b"cache-control", PUBLIC_FOREVER.encode())
_OWN_POLICY: Final = (b"text/html", b"text/javascript")
"""The media types of pages and workers. A worker runs under the policy of its script instead of that of its page."""
STRANGER: Final = "moot.stranger"
"""A key in the ASGI scope: the client's connection if the caller has no account, and otherwise None."""
_HOST_ALONE: Final = re.compile(rb"[A-Za-z0-9-]+(?:\.[A-Za-z0-9-]+)+")


@dataclass(frozen=True, slots=True)
class GuardRules:
    """The limits and response headers that a `Guard` enforces for one HTTP server.

    body_bytes_max, body_timeout_ms: the limits on one request body.
    requests_max: the limit on concurrent requests, including streams.
    json_only: whether a POST must contain JSON.
    headers: added to every response.
    """

    body_bytes_max: int
    requests_max: int
    json_only: bool
    headers: tuple[tuple[bytes, bytes], ...]
    body_timeout_ms: int = 30_000


class Site:
    """The host names and origins that an HTTP server accepts.

    The Host header may name any port, because a load balancer, tunnel or container may map another port to this server.

    The rule for the Origin header depends on whether the server has TLS:
    - Without TLS, Origin must match Host, or name this server at its own port. A page from another local server is therefore
      cross-site. The origin may use HTTPS, because a local proxy may add TLS.
    - With TLS, Origin only has to be one of `names`, because a proxy may send the node's name as Host while Origin names the
      proxy.

    A host name that is assigned to a space is a separate site, even if it is also one of `names`.

    port: the server's port.
    names: with TLS, the host names and IP addresses by which clients reach the server. None means loopback without TLS.
    listed: other origins whose pages may use the cluster, such as "https://app.example".
    hosts: the names that count as loopback, for a server without TLS that also listens on other addresses.
    space_at: returns the space to which a host name is assigned, or "".
    """

    def __init__(
        self,
        port: int,
        names: Collection[str] | None = None,
        listed: Collection[str] = (),
        *,
        hosts: Collection[str] = HOSTS,
        space_at: Callable[[str], str] = lambda host: "",
    ) -> None:
        self._space_at = space_at
        self._local = tuple(hosts)
        self._local_names = frozenset(_name_in(host.encode()) for host in hosts)
        self._listed = frozenset(origin.lower().encode() for origin in listed)
        self._names = None if names is None else tuple(dict.fromkeys(name.lower().strip("[]") for name in names))
        self._own_origins = {f"http://{host}:{port}".encode() for host in hosts}

    @property
    def is_secure(self) -> bool:
        """Whether the server has TLS."""
        return self._names is not None

    def resolve_host(self, headers: Headers) -> tuple[str, str] | None:
        """The host name of a request and the space to which it is assigned, or None if it is not assigned."""
        hosts = [value for name, value in headers if name == b"host"]
        host = _name_in(hosts[0]) if len(hosts) == 1 else ""
        space = self._space_at(host)
        return (host, space) if space else None

    def space_of(self, origin: bytes) -> str:
        """The space to which the host name of an origin is assigned, or ""."""
        return self._space_at(_name_in(origin.partition(b"://")[2]))

    def serves(self, origin: bytes, headers: Headers, nodes: Iterable[str] = ()) -> bool:
        """Whether the cluster serves this origin of a space's host name, judging by its scheme and port."""
        scheme, _, host = origin.partition(b"://")
        if self.is_secure:
            return scheme == b"https"
        _, port = split_or_empty(host.decode("latin-1"))
        return (b"host", host) in headers or self._is_of(nodes, b"%b://localhost:%d" % (scheme, port))

    def check_host(self, headers: Headers) -> None:
        """Raise PermissionDenied if the request is addressed to another host."""
        hosts = [value for name, value in headers if name == b"host"]
        if self._names is None:
            if len(hosts) != 1 or not (self._is_local(hosts[0]) or self.resolve_host(headers)):
                raise PermissionDenied(f"invalid Host header: this server accepts only {' and '.join(self._local)}")
        elif len(hosts) != 1 or not (_name_in(hosts[0]) in self._names or self.resolve_host(headers)):
            names = ", ".join(self._names)
            raise PermissionDenied(f"invalid Host header: this server accepts only these names: {names}", names=names)

    def check_origin(self, headers: Headers) -> None:
        """Raise PermissionDenied for a cross-site request.

        Non-browser clients pass: they send no Origin or, like CloudEvents senders, a bare host name, which no browser does.
        """
        origins = [value for name, value in headers if name == b"origin" and not _HOST_ALONE.fullmatch(value)]
        if not all(self._is_same_site(origin, headers) for origin in origins):
            why = "cross-site requests are not allowed"
            raise PermissionDenied(why) if self._names is None else PermissionDenied(why, names=", ".join(self._names))

    def is_open_to(self, headers: Headers, nodes: Iterable[str] = ()) -> bool:
        """Whether a request comes from a page of this cluster, from an allowed origin, or from a client that sends no Origin.

        Pages at a space's host name do not count, because they may use only some spaces.

        nodes: the addresses of all nodes. A page whose own node has failed reconnects to another one.
        """
        origins = [value for name, value in headers if name == b"origin"]
        return all(
            origin in self._listed
            or (not self.space_of(origin) and (self._is_own(origin, headers) or self._is_of(nodes, origin)))
            for origin in origins
        )

    def is_listed(self, origin: bytes) -> bool:
        """Whether this is the origin of another site whose pages may use the cluster."""
        return origin in self._listed

    def _is_local(self, host: bytes) -> bool:
        return _name_in(host) in self._local_names

    def _is_same_site(self, origin: bytes, headers: Headers) -> bool:
        if hosted := self.resolve_host(headers):
            return self.space_of(origin) == hosted[1] and self.serves(origin, headers)
        return not self.space_of(origin) and self._is_own(origin, headers)

    def _is_own(self, origin: bytes, headers: Headers) -> bool:
        if self._names is None:
            hosts = [value for name, value in headers if name == b"host" and self._is_local(value)]
            return origin in self._own_origins or origin.removeprefix(b"https://").removeprefix(b"http://") in hosts
        scheme, _, host = origin.partition(b"://")
        return scheme == b"https" and _name_in(host) in self._names

    def _is_of(self, nodes: Iterable[str], origin: bytes) -> bool:
        scheme, _, host = origin.decode("latin-1").partition("://")
        if self._names is None:
            ports = {split_or_empty(address)[1] for address in nodes}
            return scheme == "http" and any(host == f"{name}:{port}" for name in HOSTS for port in ports if port)
        return scheme == "https" and host in nodes


def dialed_address(headers: Headers) -> str:
    """The address to which a caller connected, or "" if a proxy has marked the request."""
    if any(name in (b"forwarded", b"via", b"x-real-ip") or name.startswith(b"x-forwarded-") for name, _ in headers):
        return ""
    return dict(headers).get(b"host", b"").decode("latin-1")


def client_of(scope: Scope) -> Client:
    """The address and port that identify a caller's connection."""
    host, port = scope.get("client") or NO_ADDRESS
    return host, port


def note_refusal(site: Site, scope: Mapping[str, Any]) -> None:
    """In a secure cluster, write an audit line for a request that was rejected for its host or origin."""
    if site.is_secure:
        named = {name: value.decode("latin-1") for name, value in scope["headers"]}
        audit.refused_site((scope.get("client") or ("",))[0], named.get(b"origin") or named.get(b"host", ""))


class Guard:
    """ASGI middleware that rejects cross-site, oversized and slow requests, and adds security headers to responses.

    site: the accepted hosts and origins.
    policy: returns the Content Security Policy of a page or worker, given its path. It replaces the one in `rules`.
    has_account: authenticates the headers before the body is read, and raises if the credentials are invalid. It returns False
    for unauthenticated and anonymous callers. Their requests are counted separately, and get only a small share of
    `unfinished`, the budget for incomplete requests.
    is_streamed: returns whether a request is exempt from the body limits, because the application reads the body itself.
    body_limit: returns a request's own size limit, which applies if it is higher than that of `rules`.
    """

    def __init__(
        self,
        app: App,
        site: Site,
        rules: GuardRules,
        policy: Callable[[str], bytes] | None = None,
        *,
        has_account: Callable[[Scope], bool] = lambda scope: True,
        is_streamed: Callable[[Scope], bool] = lambda scope: False,
        body_limit: Callable[[Scope], int] = lambda scope: 0,
        unfinished: RequestBudget | None = None,
    ) -> None:
        self._app = app
        self._rules = rules
        self.site = site
        self._policy = policy
        self._has_account = has_account
        self._is_streamed = is_streamed
        self._body_limit = body_limit
        self._unfinished = unfinished or RequestBudget()
        self._in_progress: dict[bool, set[int]] = {True: set(), False: set()}
        """Requests in progress, keyed by whether the caller has an account.

        Anonymous ones count only once they are complete.
        """

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request. Lifespan events pass through; other non-HTTP connections are closed."""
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
            await self._app(scope, _UnauthenticatedReceive(error), self._with_headers(send, scope["path"]))
            return

        anonymous_client = scope[STRANGER] = None if has_account else client_of(scope)
        try:
            if has_account:
                self._begin(scope, has_account=True)
            if self._is_streamed(scope):
                await self._app(scope, receive, self._with_headers(send, scope["path"]))
                return
            async with asyncio.timeout(self._rules.body_timeout_ms / 1000):
                body = await self._body(scope, receive, anonymous_client)
            if not has_account:
                self._begin(scope, has_account=False)
        except TooLarge as error:
            await discard_body(receive)
            await self._refuse(scope, send, error)
        except TimeoutError:
            await self._refuse(scope, send, InvalidRequest("timed out waiting for the request body"))
        except ClusterError as error:
            await self._refuse(scope, send, error)
        else:
            await self._app(scope, _ReplayReceive(body, receive), self._with_headers(send, scope["path"]))
        finally:
            self.leave(scope)

    def admits(self, scope: Scope, size: int) -> bool:
        """Whether a complete request with a body of `size` bytes passes all checks."""
        try:
            self._check(scope)
        except ClusterError:
            return False
        return size <= self._rules.body_bytes_max

    def enter(self, scope: Scope, *, has_account: bool) -> bool:
        """Try to count a request as in progress. On success, the caller must call `leave` later."""
        in_progress = self._in_progress[has_account]
        if len(in_progress) >= self._rules.requests_max:
            return False
        in_progress.add(id(scope))
        return True

    def leave(self, scope: Scope) -> None:
        """Stop counting a request as in progress."""
        for in_progress in self._in_progress.values():
            in_progress.discard(id(scope))

    def headers(self, path: str, status: int, response_headers: Headers) -> Headers:
        """The headers to add to a response. The application's own Content Security Policy takes precedence."""
        if any(name == POLICY for name, _ in response_headers):
            return [(name, value) for name, value in self._rules.headers if name != POLICY]
        headers: Headers = self._rules.headers
        if BY_ENCODING in response_headers and _PUBLIC in response_headers:  # a static file that is the same for everybody
            headers = [(name, value) for name, value in headers if name != b"vary"]
        # A browser applies the headers of a 304 response to its cached page.
        runs = status == 304 or any(
            name == b"content-type" and value.startswith(_OWN_POLICY) for name, value in response_headers
        )
        if self._policy is None or not runs:
            return headers
        return [(name, self._policy(path) if name == POLICY else value) for name, value in headers]

    def _begin(self, scope: Scope, *, has_account: bool) -> None:
        if not self.enter(scope, has_account=has_account):
            raise Unavailable(
                f"at most {self._rules.requests_max} concurrent requests are allowed", retry_after_ms=CROWDED_RETRY_MS
            )

    def _check(self, scope: Scope) -> None:
        """Raise ClusterError to reject a request. At a space's host name, confine its path to that space."""
        headers: list[tuple[bytes, bytes]] = scope["headers"]
        self.site.check_host(headers)
        self.site.check_origin(headers)
        site = [value for name, value in headers if name == b"sec-fetch-site"]
        if any(value not in (b"same-origin", b"none") for value in site) and not _follows_link(scope["method"], headers):
            raise PermissionDenied("cross-site requests are not allowed")
        if self._rules.json_only and scope["method"] == "POST":
            kinds = [value.partition(b";")[0].strip().lower() for name, value in headers if name == b"content-type"]
            if kinds != [b"application/json"]:
                raise InvalidRequest("the Content-Type must be application/json")
        if hosted := self.site.resolve_host(headers):
            virtual_hosts.route(scope, *hosted)

    async def _body(self, scope: Scope, receive: Receive, anonymous_client: Client | None) -> bytes:
        most = max(self._rules.body_bytes_max, self._body_limit(scope))
        lengths = [value for name, value in scope["headers"] if name == b"content-length"]
        size = 0
        if lengths and lengths[0].isdigit() and len(lengths[0]) < 16:  # the parser rejects malformed values
            size = int(lengths[0])
        if size > most:
            raise _too_large(most)

        has_slot = self._unfinished.enter(anonymous_client)
        body = bytearray()  # a list of small chunks would have too much memory overhead
        try:
            while True:
                # A request that is already complete needs no slot, so exhausting the slots cannot lock visitors out.
                message = await receive() if has_slot else _at_once(receive())
                if message["type"] == "http.disconnect":
                    raise InvalidRequest("the request body is incomplete")
                part = message.get("body", b"")
                if len(body) + len(part) > most:
                    raise _too_large(most)
                if not message.get("more_body", False):
                    return bytes(body + part)
                if not self._unfinished.hold(anonymous_client, len(part), granted=most):
                    raise too_many_incomplete_requests()
                body += part
        finally:
            self._unfinished.release(anonymous_client, len(body))
            if has_slot:
                self._unfinished.leave(anonymous_client)

    def _with_headers(self, send: Send, path: str) -> Send:
        async def sending(message: Message) -> None:
            if message["type"] == "http.response.start":
                response_headers = message.get("headers", ())
                message["headers"] = [*response_headers, *self.headers(path, message["status"], response_headers)]
            await send(message)

        return sending

    async def _refuse(self, scope: Scope, send: Send, error: ClusterError) -> None:
        status, headers, body = answer_to(scope["headers"], failure_of(error))
        headers += self.headers(scope["path"], status, headers)
        await send_whole(send, status, headers, body)


def _follows_link(method: str, headers: Headers) -> bool:
    """Whether the request is a top-level GET navigation. It is safe, because it only reads and the linking site cannot see it.

    If the page has a service worker, the worker makes the request. The destination is then `empty`, which another site cannot
    produce with a link.
    """
    named = {name: value for name, value in headers if name.startswith(b"sec-fetch-")}
    opened = named.get(b"sec-fetch-mode") == b"navigate" and named.get(b"sec-fetch-dest") in (b"document", b"empty")
    return method == "GET" and opened


def _name_in(host: bytes) -> str:
    """The name or address in a Host header, without the port. Empty if the header is malformed."""
    return split_or_empty(host.decode("latin-1").lower(), default_port=0)[0]


async def discard_body(receive: Receive) -> None:
    """Drain part of a rejected body. If the connection closed while the client is sending, the client might miss the error."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(DISCARD_MS / 1000):
            passed = 0
            while passed < DISCARD_BYTES_MAX:
                message = await receive()
                passed += len(message.get("body", b""))
                if not message.get("more_body", False):
                    return


def _too_large(most: int) -> TooLarge:
    return TooLarge(f"the request body must be at most {most} bytes", limit="request_body_bytes_max")


def _at_once(receiving: Awaitable[Message]) -> Message:
    """Return a message that has already arrived. Raises Overloaded instead of waiting."""
    steps = receiving.__await__()
    try:
        next(steps)
    except StopIteration as arrived:
        message: Message = arrived.value
        return message
    steps.close()
    raise too_many_incomplete_requests()


class _UnauthenticatedReceive:
    """An ASGI `receive` callable that raises the caller's authentication error instead of returning the request body."""

    def __init__(self, error: ClusterError) -> None:
        self._errors = [error]

    async def __call__(self) -> Message:
        raise self._errors.pop()  # popped to break a reference cycle through the traceback


class _ReplayReceive:
    """An ASGI `receive` callable that replays a request body that the guard has already read."""

    def __init__(self, body: bytes, receive: Receive) -> None:
        self._body: bytes | None = body
        self._receive = receive

    async def __call__(self) -> Message:
        if self._body is None:
            return await self._receive()
        body = self._body
        self._body = None
        return {"type": "http.request", "body": body, "more_body": False}
