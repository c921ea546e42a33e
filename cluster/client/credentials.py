"""Client authentication, and verification of the gateways' TLS certificates.

A secure cluster requires a token, sent over TLS. A plain cluster trusts the principal that a client claims, on loopback only.

A token may come from a callable, which is called for the first connection, shortly before the token of an open stream expires,
and after a token has expired or was rejected. If it fails or hangs, the client calls it again on the next attempt. The token's
expiry time is only a hint for when to refresh, so an incorrect clock is harmless.

Invariant: tokens never appear in logs, errors or `repr` output, and are sent only over TLS. In a plain cluster, a guest
therefore claims the principal that its token would prove.
"""

from __future__ import annotations

import asyncio
import base64
import functools
import inspect
import logging
import math
import os
import shlex
import ssl
import string
import subprocess
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import msgspec

from cluster.client.context_file import Context, ContextInvalid, check_certificate, check_no_url
from cluster.client.trust import tls_context
from cluster.errors import PASSING, Applied, PermissionDenied, TokenExpired, Unauthenticated, Unavailable
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.guests import GUEST_TOKEN, guest_of
from cluster.foundation.text_files import plain_pem, text_of

logger = logging.getLogger(__name__)

TOKEN_TIMEOUT_S: Final = 30.0
"""Long enough for a user to confirm an interactive login."""
RENEW_BEFORE_S: Final = 5.0
AUTHORITIES_REMEMBERED_MAX: Final = 64

Token = str | Callable[[], str | Awaitable[str]]
"""A token, or a function that returns one or raises Unavailable if it has none yet. A synchronous function runs in a thread."""
Metadata = tuple[tuple[str, str], ...]


class Credentials:
    """The identity and TLS configuration with which a client connects to gateways.

    principal: the identity to claim in a plain cluster.
    token: the token, or token source, for a secure cluster.
    ca: the CA certificates (PEM) that verify the gateways; empty for the system's trust store.
    server_name: the host name to verify certificates against, if it differs from the host in the address.

    Connections use TLS if `token` or `ca` is set. Exactly one of `principal` and `token` must be given, and the principal must
    be valid in gRPC metadata. Otherwise the constructor raises ContextInvalid.
    """

    def __init__(
        self,
        *,
        principal: str = "",
        token: Token | None = None,
        ca: str = "",
        server_name: str = "",
        clock_s: Callable[[], float] = time.time,
    ) -> None:
        if token is not None and principal:
            raise ContextInvalid("cannot use both a token and a principal: omit the principal", field="principal")
        if token is None and not principal:
            raise ContextInvalid("a client requires a token, or a principal for a plain cluster", field="token")

        self.ca = ca
        self.server_name = server_name
        self.secure = bool(self.ca) or token is not None

        self._token = token
        self._clock_s = clock_s
        self._getting = asyncio.Lock()
        self._expires_s = math.inf
        self._newest = ""
        self._failing = False
        self._calling: asyncio.Future[str | Awaitable[str]] | None = None

        self._metadata: Metadata = ()
        if token is None:
            self._metadata = _principal_metadata(principal)
        elif isinstance(token, str):
            self._metadata = _token_metadata(token)

    def of_user(self, principal: str, token: Token | None) -> Credentials:
        """Return credentials for another user of the same cluster. Raises ContextInvalid if they do not suit the cluster's
        mode.
        """
        if self._token is not None and token is None:
            if not principal:
                raise ContextInvalid(
                    "no user was specified: pass a principal, or the user's own token with acting_as(token=...)", field="token"
                )
            return DelegatedCredentials(self, principal)
        if self._token is None and token is not None:
            if isinstance(token, str) and not principal and not self.secure and (guest := _guest_of(token)):
                return Credentials(principal=guest)
            raise ContextInvalid("a plain cluster does not accept tokens: use acting_as(principal)", field="principal")
        return Credentials(principal=principal, token=token, ca=self.ca, server_name=self.server_name, clock_s=self._clock_s)

    def as_plain_guest(self) -> Credentials | None:
        """Return the credentials of the same guest for a plain cluster.

        Returns None unless the current token is a guest's, or if the caller has asked to verify the gateways.
        """
        guest = _guest_of(self._token if isinstance(self._token, str) else self._newest)
        return Credentials(principal=guest) if guest and not (self.ca or self.server_name) else None

    def tls(self) -> ssl.SSLContext | None:
        """Return the TLS context, or None for plaintext connections."""
        if not self.secure:
            return None
        return _trusting(self.ca)

    async def metadata(self) -> Metadata:
        """Return the metadata to send with each call. Raises Unavailable if no token is currently available."""
        if not callable(self._token):
            return self._metadata
        async with self._getting:
            if not self._metadata or self._clock_s() >= self._expires_s - RENEW_BEFORE_S:
                await self._renew(self._token)
            return self._metadata

    @property
    def renewable(self) -> bool:
        """Whether the token can be refreshed."""
        return callable(self._token)

    async def newer_token(self, expires_s: float) -> str:
        """Return a replacement for a stream's token, which expires at `expires_s` (Unix seconds).

        Reuses a newer token that another stream has already fetched. Raises Unavailable if none is currently available.
        """
        assert callable(self._token)
        async with self._getting:
            if expires_s < self._expires_s < math.inf:
                return self._newest
            return await self._renew(self._token)

    async def _renew(self, source: Callable[[], str | Awaitable[str]]) -> str:
        token = _bare(await self._get(source))
        metadata = _token_metadata(token)
        self._expires_s = claims_of(token).exp
        self._metadata = metadata
        self._newest = token
        return token

    def refused(self, metadata: Metadata, error: Exception) -> bool:
        """Record that a call with `metadata` failed with `error`. Returns whether a new token may help."""
        if not isinstance(error, Unauthenticated | TokenExpired) or not callable(self._token):
            return False
        if self._metadata == metadata:
            self._metadata = ()
        return True

    def is_final(self, error: Exception) -> bool:
        """Whether retrying is pointless, because the token is invalid or denied, and cannot be refreshed."""
        if isinstance(error, PermissionDenied):
            return isinstance(self._token, str)
        if not isinstance(error, Unauthenticated) or error.applied is Applied.UNKNOWN:  # the latter comes from a proxy
            return False
        return isinstance(self._token, str) and error.details.get("cause") not in PASSING

    async def _get(self, source: Callable[[], str | Awaitable[str]]) -> str:
        try:
            async with asyncio.timeout(TOKEN_TIMEOUT_S):
                answer = source() if inspect.iscoroutinefunction(source) else await self._in_thread(source)
                token = answer if isinstance(answer, str) else await answer
            _token_metadata(token)
        except Unavailable:
            raise
        except Exception as error:  # the application's token source may raise anything
            # The message may contain a secret, so log only the type. The application receives the error as the cause.
            why = error.message if isinstance(error, ContextInvalid) else type(error).__name__
            logger.log(logging.INFO if self._failing else logging.WARNING, "cannot obtain a token: %s", why)
            self._failing = True
            raise Unavailable(f"cannot obtain a token: {why}") from error
        self._failing = False
        return token

    async def _in_thread(self, source: Callable[[], str | Awaitable[str]]) -> str | Awaitable[str]:
        """Call a blocking token source in a thread.

        If it hangs, later attempts join the same call instead of leaking threads.
        """
        if self._calling is None:
            self._calling = asyncio.ensure_future(asyncio.to_thread(source))
        calling = self._calling
        try:
            return await asyncio.shield(calling)
        finally:
            if calling.done():
                self._calling = None


class DelegatedCredentials(Credentials):
    """Credentials for acting as another user through the delegate role: the client's own token plus the user's principal."""

    def __init__(self, own: Credentials, user: str) -> None:
        self._own = own
        self._named = _principal_metadata(user)
        self.ca = own.ca
        self.server_name = own.server_name
        self.secure = own.secure

    async def metadata(self) -> Metadata:
        """See Credentials.metadata."""
        return await self._own.metadata() + self._named

    @property
    def renewable(self) -> bool:
        """See Credentials.renewable."""
        return self._own.renewable

    async def newer_token(self, expires_s: float) -> str:
        """See Credentials.newer_token."""
        return await self._own.newer_token(expires_s)

    def refused(self, metadata: Metadata, error: Exception) -> bool:
        """See Credentials.refused."""
        return self._own.refused(metadata[:-1], error)

    def is_final(self, error: Exception) -> bool:
        """Like Credentials.is_final, but also true if the client may no longer act for the user."""
        is_no_delegate = isinstance(error, Unauthenticated) and error.details.get("cause") == "header"
        return is_no_delegate or isinstance(error, PermissionDenied) or self._own.is_final(error)


def credentials_of(
    addresses: tuple[str, ...],
    principal: str,
    token: Token | None,
    ca: str | os.PathLike[str] | None,
    context: Context | None,
    server_name: str = "",
) -> tuple[tuple[str, ...], Credentials]:
    """Resolve the arguments of `connect` to gateway addresses and credentials. Explicit arguments override the context.

    Raises ContextInvalid.
    """
    for address in addresses:
        check_no_url(address)

    trusted = certificate_of(ca) if ca else ""
    if context is not None:
        addresses = addresses or context.addresses
        trusted = trusted or context.ca
        if token is None and context.token_command:
            token = from_command(context.token_command)
        elif token is None and context.token:
            token = context.token
        if token is None:
            principal = principal or context.principal

    if not addresses:
        raise ContextInvalid(
            "a client requires a gateway address or a context: `moot up` writes .moot/context.toml", field="addresses"
        )
    return addresses, Credentials(principal=principal, token=token, ca=trusted, server_name=server_name)


def certificate_of(ca: str | os.PathLike[str]) -> str:
    """Load and validate a certificate that is given as PEM text or as a file path. Raises ContextInvalid."""
    source = "ca"
    text = str(ca)
    if "-----BEGIN" not in text:
        source = str(ca)
        try:
            text = plain_pem(Path(os.path.expanduser(ca)).read_bytes())
        except OSError as error:
            raise ContextInvalid(f"cannot read {source}: {error.strerror}", field="ca") from None
    check_certificate(text, source)
    return text


def from_command(command: str) -> Callable[[], str]:
    """Return a token source that runs a command, without a shell, and reads its output. Raises ContextInvalid."""
    try:
        arguments = shlex.split(command)
    except ValueError:
        arguments = []
    if not arguments:
        raise ContextInvalid(f"{command!r} is not a valid command", field="token_command")

    def run() -> str:
        try:
            done = subprocess.run(arguments, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, timeout=TOKEN_TIMEOUT_S)
        except (OSError, subprocess.TimeoutExpired) as error:
            raise ContextInvalid(f"cannot run {arguments[0]}: {type(error).__name__}", field="token_command") from None
        if done.returncode:
            raise ContextInvalid(f"{arguments[0]} exited with code {done.returncode}", field="token_command")
        try:
            return text_of(done.stdout)
        except UnicodeDecodeError:
            raise ContextInvalid(f"the output of {arguments[0]} is not valid text", field="token_command") from None

    return run


@functools.lru_cache(maxsize=AUTHORITIES_REMEMBERED_MAX)
def _trusting(ca: str) -> ssl.SSLContext:
    """Return a cached TLS context. Clients share it, because one with the system's trust store takes a megabyte."""
    return tls_context(ca)


class Claims(msgspec.Struct, frozen=True):
    """The unverified claims of a token.

    exp: the expiry time in Unix seconds; infinite if the token has none.
    """

    sub: str = ""
    authority: str = ""
    exp: float = math.inf


def claims_of(token: str) -> Claims:
    """Decode a token's claims without verifying them. A token that is not a JWT yields empty claims."""
    try:
        claims = token.split(".")[1]
        return msgspec.json.decode(base64.urlsafe_b64decode(claims + "=" * (-len(claims) % 4)), type=Claims)
    except (IndexError, ValueError, *UNDECODABLE):
        return Claims()


def _guest_of(token: str) -> str:
    """Return the principal of a guest's token, or "" for any other token. Raises Unauthenticated if it is malformed."""
    return guest_of(_bare(token)) if _bare(token).startswith(GUEST_TOKEN) else ""


def _principal_metadata(principal: str) -> Metadata:
    """Return the metadata that claims a principal. Raises ContextInvalid if it is not valid in gRPC metadata."""
    if not principal.isascii():
        raise ContextInvalid(
            f"principal {principal!r} must be ASCII to be sent in gRPC metadata: use an account ID instead",
            field="principal",
        )
    return (("moot-principal", principal),)


def _bare(token: str) -> str:
    """Strip the whitespace and byte order mark that may surround a token read from a file."""
    return token.strip("\ufeff" + string.whitespace)


def _token_metadata(token: str) -> Metadata:
    """Return the authorization metadata for a token. Raises ContextInvalid if the token is malformed."""
    bare = _bare(token)
    if not bare or not bare.isascii() or not bare.isprintable() or " " in bare:
        raise ContextInvalid("a token must be non-empty printable ASCII without spaces", field="token")
    return (("authorization", f"Bearer {bare}"),)
