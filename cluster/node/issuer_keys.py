"""Fetches the signing keys of OpenID Connect issuers, and stores them in the cluster metadata.

Every node therefore has the keys, even after a restart or if it cannot reach the issuer.

Invariants:
- Requests use HTTPS only, are limited in time and size, and do not follow redirects.
- A response without a usable key changes nothing.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from cluster.errors import ClusterError, InvalidRequest
from cluster.foundation.access import Authority, SigningKey
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.frozen_heap import drop_frames
from cluster.foundation.http2.client.dialling import reason_of
from cluster.foundation.logs import log_event
from cluster.foundation.security.key_sets import KEY_SET_BYTES_MAX, read_key_set
from cluster.foundation.text_files import plain_pem

if TYPE_CHECKING:
    import httpx2

TIMEOUT_S: Final = 5.0
DISCOVERY: Final = "/.well-known/openid-configuration"
KEY_SET: Final = "/.well-known/jwks.json"
"""The fallback location of the keys for issuers without a discovery document. Auth0 and Supabase use this path."""
OK: Final = 200
NOT_FOUND: Final = 404
_HEADERS: Final = {"accept": "application/json", "connection": "close"}

ProposeMetadata = Callable[[dict[str, Any]], Awaitable[object]]
"""Submits an access change to the system document. Raises ClusterError."""
_log = logging.getLogger(__name__)


class _Discovery(msgspec.Struct):
    """The fields of an OpenID Connect discovery document that Moot uses."""

    issuer: str
    jwks_uri: str


class _HttpResponse(NamedTuple):
    """The status and body of an HTTP response."""

    status: int
    body: bytes


async def fetch_keys(issuer: str, ca: str = "") -> tuple[SigningKey, ...]:
    """Fetch the keys that an issuer currently publishes. ca: see `Issuer`. Raises InvalidRequest with the cause."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            trust = await asyncio.to_thread(ssl.create_default_context, cadata=plain_pem(ca) or None)
            base = issuer.rstrip("/")
            discovery = await _get(base + DISCOVERY, trust)
            if discovery.status not in (OK, NOT_FOUND):
                raise _fetch_error(issuer, f"{base + DISCOVERY} returned status {discovery.status}")
            keys_url = _parse_keys_url(discovery.body, issuer) if discovery.status == OK else base + KEY_SET
            answer = await _get(keys_url, trust)
    except TimeoutError:
        raise _fetch_error(issuer, f"no complete response within {TIMEOUT_S:.0f} s") from None
    except (OSError, ValueError) as error:  # ValueError: an invalid certificate or host name
        raise _fetch_error(issuer, str(error) or type(error).__name__) from None

    if answer.status != OK:
        raise _fetch_error(issuer, f"{keys_url} returned status {answer.status}")
    return read_key_set(answer.body)


def _parse_keys_url(body: bytes, issuer: str) -> str:
    """Return the key set URL from an issuer's discovery document. Raises InvalidRequest."""
    try:
        discovery = msgspec.json.decode(body, type=_Discovery)
    except UNDECODABLE:
        raise _fetch_error(issuer, f"{DISCOVERY} is not a valid discovery document") from None

    if "{" in discovery.issuer:  # Entra's multi-tenant endpoints
        raise InvalidRequest(f"this URL is a multi-tenant endpoint; use {discovery.issuer!r} with the ID of your tenant")
    if discovery.issuer != issuer:
        raise InvalidRequest(
            f"the issuer identifies itself as {discovery.issuer!r} in its discovery document and its tokens; "
            "use exactly that URL"
        )
    return discovery.jwks_uri


def _fetch_error(issuer: str, why: str) -> InvalidRequest:
    return InvalidRequest(
        f"cannot fetch keys from {issuer}: {why}; if nodes cannot reach the issuer, pass the keys with --keys FILE"
    )


async def _get(url: str, trust: ssl.SSLContext) -> _HttpResponse:
    """Send an HTTPS GET request. Raises OSError, ValueError or InvalidRequest."""
    parts = urlsplit(url)
    if parts.scheme != "https" or not parts.hostname or parts.port == 0 or parts.username is not None:
        raise InvalidRequest(
            f"the URLs of an issuer and its keys must begin with https://, not {url!r}; for a local issuer, create a "
            "certificate and pass it with --ca FILE"
        )

    # Unlike a client, a transport follows no redirects, ignores the environment's proxies, and logs no requests.
    transport = await asyncio.to_thread(_create_transport, trust)
    import httpx2

    try:
        async with transport:
            response = await transport.handle_async_request(httpx2.Request("GET", url, headers=_HEADERS))
            body = b""
            async with aclosing(response):
                async for piece in response.aiter_raw():
                    body += piece
                    if len(body) > KEY_SET_BYTES_MAX:
                        raise InvalidRequest(f"the response from {url} exceeds {KEY_SET_BYTES_MAX} bytes")
            return _HttpResponse(response.status_code, body)
    except httpx2.ProtocolError as error:
        _drop_all_frames(error)
        raise ValueError("the response is not valid HTTP") from None
    except (httpx2.TransportError, httpx2.InvalidURL) as error:
        raise OSError(_reason(error)) from None


def _create_transport(trust: ssl.SSLContext) -> httpx2.AsyncHTTPTransport:
    """Create a transport. The first call blocks to load the library, which nodes without an issuer never need."""
    import httpx2

    return httpx2.AsyncHTTPTransport(verify=trust)


def _drop_all_frames(error: BaseException) -> None:
    """Drop the frames of an error and of its causes. Those of `h11` form a cycle, which holds the whole trust store."""
    if cause := error.__cause__ or error.__context__:
        _drop_all_frames(cause)
    drop_frames(error)


def _reason(error: BaseException) -> str:
    """Describe the error of the operating system or of TLS that the library has wrapped."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted ({error.verify_message}); for a private CA, pass --ca FILE"
    if isinstance(error, BaseExceptionGroup):  # one for each address
        return _reason(error.exceptions[0])
    cause = error.__cause__ or error.__context__
    if cause is None or getattr(error, "errno", None):
        return reason_of(error)
    return _reason(cause)


class _Attempt(NamedTuple):
    """One attempt to refresh an authority's keys, with its start time."""

    began_s: float
    task: asyncio.Task[bool]
    """Resolves to whether the refresh succeeded."""


class KeyRefresher(ABC):
    """A rate-limited background refresher of the signing keys of issuers. Implements
    `cluster.foundation.security.issuers.KeySource`.

    clock_s: a monotonic clock.
    """

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._attempts: dict[str, _Attempt] = {}
        """The latest attempt for each authority."""

    def refresh(self, authority: Authority, after_s: float) -> bool:
        """See KeySource."""
        if authority.issuer is None or not authority.issuer.fetched:
            return False
        now_s = self._clock_s()
        last = self._attempts.get(authority.name)
        if last is not None and not last.task.done():
            return True
        if last is None or now_s - last.began_s >= after_s:
            self._attempts[authority.name] = _Attempt(now_s, asyncio.ensure_future(self._renew(authority)))
            return True
        return last.task.cancelled() or not last.task.result()

    async def refresh_and_wait(self, authority: Authority, after_s: float) -> bool:
        """Like `refresh`, but wait for the attempt and return whether the keys are up to date."""
        return not self.refresh(authority, after_s) or await asyncio.shield(self._attempts[authority.name].task)

    def stop(self) -> None:
        """Cancel all refreshes in progress."""
        for attempt in self._attempts.values():
            attempt.task.cancel()

    @abstractmethod
    async def _renew(self, authority: Authority) -> bool:
        """Update an authority's keys in the cluster metadata, and return whether that succeeded."""


class IssuerKeys(KeyRefresher):
    """A member's refresher, which fetches the keys from the issuer. fetch: see `fetch_keys`."""

    def __init__(
        self,
        decide: ProposeMetadata,
        fetch: Callable[[str, str], Awaitable[tuple[SigningKey, ...]]] = fetch_keys,
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        super().__init__(clock_s)
        self._decide = decide
        self._fetch = fetch

    async def _renew(self, authority: Authority) -> bool:
        issuer = authority.issuer
        assert issuer is not None

        try:
            known = issuer.keys
            for _ in range(2):  # fetch again after a change, which may have overwritten newer keys from another node
                keys = await self._fetch(issuer.url, issuer.ca)
                if keys == known:
                    break
                known = keys
                await self._decide({"do": "replace_keys", "name": authority.name, "url": issuer.url, "keys": keys})
                _log.info(
                    "updated the signing keys of %(authority)s: %(keys)s",
                    log_event("issuer_keys_changed", authority=authority.name, keys=", ".join(key.id for key in keys)),
                )
        except ClusterError as error:
            _log.warning(
                "cannot refresh the signing keys of %(authority)s; keeping the current ones: %(why)s",
                log_event("issuer_keys_unavailable", authority=authority.name, why=error.message),
            )
            return False
        except Exception:  # a faulty issuer must not cause clients to be rejected
            _log.exception(
                "cannot refresh the signing keys of %(authority)s; keeping the current ones",
                log_event("issuer_keys_failed", authority=authority.name),
            )
            return False
        return True
