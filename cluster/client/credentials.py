"""How a client proves who it is, and how it knows that a gateway belongs to the cluster.

A secure cluster wants a token, over TLS. A plain one believes the name that the client gives, on loopback.

A token may come from a callable. It is called for the first connection, in time for the streams that are open, and again when
its token has expired or was refused. If it fails or hangs, the client goes on and calls it again for the next attempt. The time
in the token is only a hint for when to call, so a wrong clock does no harm.

Invariant: no log, no error and no `repr` shows a token.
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
from cluster.decoding import UNDECODABLE
from cluster.errors import PASSING, TokenExpired, Unauthenticated, Unavailable
from cluster.text_files import certificates_of, text_of

logger = logging.getLogger(__name__)

TOKEN_TIMEOUT_S: Final = 30.0
"""Somebody may have to confirm a login."""
RENEW_BEFORE_S: Final = 5.0
CLUSTER_AUTHORITY: Final = ((("commonName", "Moot cluster"),),)
"""The subject of each cluster's own authority: see `cluster.security.certificates`."""
AUTHORITIES_REMEMBERED_MAX: Final = 64

Token = str | Callable[[], str | Awaitable[str]]
"""A token, or what returns one, or raises Unavailable if there is none yet. A function that is not async runs in a thread."""
Metadata = tuple[tuple[str, str], ...]


class Credentials:
    """What one client shows to gateways.

    principal: for a plain cluster. token: for a secure one. ca: the certificate (PEM) of the authority that signs those of the
    gateways; empty for the public authorities that this machine knows. server_name: the name that their certificates must have,
    if it is not that of the address. Connections use TLS if there is a token or a `ca`.
    Raises ContextInvalid unless there is exactly one of principal and token, or for a principal that gRPC does not carry.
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
            raise ContextInvalid("the token says who the client is: leave out the principal", field="principal")
        if token is None and not principal:
            raise ContextInvalid("a client needs a token, or for a plain cluster a principal", field="token")
        self.ca = ca
        self.server_name = server_name
        self.secure = bool(ca) or token is not None
        self._token = token
        self._clock_s = clock_s
        self._getting = asyncio.Lock()
        self._expires_s = math.inf
        self._newest = ""
        self._failing = False
        self._calling: asyncio.Future[str | Awaitable[str]] | None = None
        self._metadata: Metadata = ()
        if token is None:
            self._metadata = _named(principal)
        elif isinstance(token, str):
            self._metadata = _shown(token)

    def of_user(self, principal: str, token: Token | None) -> Credentials:
        """Those of another user of the same cluster. Raises ContextInvalid for a kind that the cluster does not take."""
        if self._token is not None and token is None:
            if not principal:
                raise ContextInvalid(
                    "for whom? Name the user, or give the user's own token: acting_as(token=...)", field="token"
                )
            return Delegated(self, principal)
        if self._token is None and token is not None:
            raise ContextInvalid("a plain cluster takes no token: name the user, acting_as(principal)", field="principal")
        return Credentials(principal=principal, token=token, ca=self.ca, server_name=self.server_name, clock_s=self._clock_s)

    def tls(self) -> ssl.SSLContext | None:
        """For a TLS connection; None for one without."""
        return _trusting(self.ca) if self.secure else None

    async def metadata(self) -> Metadata:
        """What to send with each call. Raises Unavailable if there is no token at the moment."""
        if not callable(self._token):
            return self._metadata
        async with self._getting:
            if not self._metadata or self._clock_s() >= self._expires_s - RENEW_BEFORE_S:
                await self._renew(self._token)
            return self._metadata

    @property
    def renewable(self) -> bool:
        """Whether there may be a newer token."""
        return callable(self._token)

    async def newer_token(self, expires_s: float) -> str:
        """A token for an open stream, before its own expires. Another stream may have got it already. expires_s: Unix seconds.
        Raises Unavailable if there is none at the moment.
        """
        assert callable(self._token)
        async with self._getting:
            if expires_s < self._expires_s < math.inf:
                return self._newest
            return await self._renew(self._token)

    async def _renew(self, source: Callable[[], str | Awaitable[str]]) -> str:
        token = _bare(await self._get(source))
        self._metadata, self._expires_s, self._newest = _shown(token), claims_of(token).exp, token
        return token

    def refused(self, metadata: Metadata, error: Exception) -> bool:
        """A gateway has answered a call with `metadata` by `error`. Returns whether a new token may help."""
        if not isinstance(error, Unauthenticated | TokenExpired) or not callable(self._token):
            return False
        if self._metadata == metadata:
            self._metadata = ()
        return True

    def is_final(self, error: Exception) -> bool:
        """Whether no later attempt can succeed after this error, because the token is and stays wrong."""
        return isinstance(error, Unauthenticated) and isinstance(self._token, str) and error.details.get("cause") not in PASSING

    async def _get(self, source: Callable[[], str | Awaitable[str]]) -> str:
        try:
            async with asyncio.timeout(TOKEN_TIMEOUT_S):
                answer = source() if inspect.iscoroutinefunction(source) else await self._in_thread(source)
                token = answer if isinstance(answer, str) else await answer
            _shown(token)
        except Unavailable:
            raise
        except Exception as error:  # whatever the application's code raises
            # Its text may quote a secret. The application gets the error itself, as the cause.
            why = error.message if isinstance(error, ContextInvalid) else type(error).__name__
            logger.log(logging.INFO if self._failing else logging.WARNING, "there is no token: %s", why)
            self._failing = True
            raise Unavailable(f"there is no token: {why}") from error
        self._failing = False
        return token

    async def _in_thread(self, source: Callable[[], str | Awaitable[str]]) -> str | Awaitable[str]:
        """Call a function that may block. If it hangs, later attempts wait for the same call: it costs one thread, not many."""
        if self._calling is None:
            self._calling = asyncio.ensure_future(asyncio.to_thread(source))
        calling = self._calling
        try:
            return await asyncio.shield(calling)
        finally:
            if calling.done():
                self._calling = None


class Delegated(Credentials):
    """Those of a user for whom a client acts by its role in a secure cluster: the client's own, and the name of the user."""

    def __init__(self, own: Credentials, user: str) -> None:
        self._own = own
        self._named = _named(user)
        self.ca, self.server_name, self.secure = own.ca, own.server_name, own.secure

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
        """See Credentials.is_final. It is final, too, that a client has lost its role."""
        return self._own.is_final(error) or (isinstance(error, Unauthenticated) and error.details.get("cause") == "header")


def credentials_of(
    addresses: tuple[str, ...],
    principal: str,
    token: Token | None,
    ca: str | os.PathLike[str] | None,
    context: Context | None,
    server_name: str = "",
) -> tuple[tuple[str, ...], Credentials]:
    """The gateways and credentials for the arguments of `connect`. What is given replaces what the context has.

    Raises ContextInvalid.
    """
    for address in addresses:
        check_no_url(address)
    authority = "" if ca is None else certificate_of(ca)
    if context is not None:
        addresses = addresses or context.addresses
        authority = authority or context.ca
        if token is None and context.token_command:
            token = from_command(context.token_command)
        elif token is None and context.token:
            token = context.token
        if token is None:
            principal = principal or context.principal
    if not addresses:
        raise ContextInvalid(
            "a client needs the address of a gateway, or a context: `moot up` writes .moot/context.toml", field="addresses"
        )
    return addresses, Credentials(principal=principal, token=token, ca=authority, server_name=server_name)


def certificate_of(ca: str | os.PathLike[str]) -> str:
    """The certificate in a text or a file. Raises ContextInvalid."""
    source, text = "ca", str(ca)
    if "-----BEGIN" not in text:
        source = str(ca)
        try:
            text = text_of(Path(os.path.expanduser(ca)).read_bytes())
        except OSError as error:
            raise ContextInvalid(f"cannot read {source}: {error.strerror}", field="ca") from None
        except UnicodeDecodeError:
            raise ContextInvalid(f"{source} is not a certificate in PEM", field="ca") from None
    check_certificate(text, source)
    return text


def from_command(command: str) -> Callable[[], str]:
    """A source of tokens: a command that prints one. It runs without a shell. Raises ContextInvalid."""
    try:
        arguments = shlex.split(command)
    except ValueError:
        arguments = []
    if not arguments:
        raise ContextInvalid(f"{command!r} is not a command", field="token_command")

    def run() -> str:
        try:
            done = subprocess.run(arguments, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, timeout=TOKEN_TIMEOUT_S)
        except (OSError, subprocess.TimeoutExpired) as error:
            raise ContextInvalid(f"{arguments[0]} did not run: {type(error).__name__}", field="token_command") from None
        if done.returncode:
            raise ContextInvalid(f"{arguments[0]} ended with {done.returncode}", field="token_command")
        try:
            return text_of(done.stdout)
        except UnicodeDecodeError:
            raise ContextInvalid(f"{arguments[0]} printed no text", field="token_command") from None

    return run


@functools.lru_cache(maxsize=AUTHORITIES_REMEMBERED_MAX)
def _trusting(ca: str) -> ssl.SSLContext:
    """Clients of one cluster share it: with the authorities that a machine knows it takes a megabyte."""
    return tls_context(ca)


def tls_context(ca: str | None, *, names: bool = True) -> ssl.SSLContext:
    """ca: the authority; empty for those that this machine knows, and None to accept every certificate. names: whether the
    certificate must have the server's name.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    context.check_hostname = names and ca is not None
    if ca is None:
        context.verify_mode = ssl.CERT_NONE
    elif ca:
        context.load_verify_locations(cadata=certificates_of(ca))
        if all(each["subject"] == CLUSTER_AUTHORITY for each in context.get_ca_certs()):
            # All keys of a cluster are of this type. With OpenSSL's list of all, handshakes cost both sides four times as much.
            context.set_ecdh_curve("prime256v1")
    else:
        context.load_default_certs()
    return context


class Claims(msgspec.Struct, frozen=True):
    """What a token says about itself. Nobody has checked it. exp: when it expires, in Unix seconds; infinite if not said."""

    sub: str = ""
    authority: str = ""
    exp: float = math.inf


def claims_of(token: str) -> Claims:
    """What a token says. A token may be of another kind than JWT; then it says nothing."""
    try:
        claims = token.split(".")[1]
        return msgspec.json.decode(base64.urlsafe_b64decode(claims + "=" * (-len(claims) % 4)), type=Claims)
    except (IndexError, ValueError, *UNDECODABLE):
        return Claims()


def _named(principal: str) -> Metadata:
    """Raises ContextInvalid for a principal that gRPC does not carry."""
    if not principal.isascii():
        raise ContextInvalid(
            f"clients name principals in ASCII, as gRPC wants it, and {principal!r} is not: take the number of the account",
            field="principal",
        )
    return (("moot-principal", principal),)


def _bare(token: str) -> str:
    """A token without what files have around it: lines, and the mark of an encoding."""
    return token.strip("\ufeff" + string.whitespace)


def _shown(token: str) -> Metadata:
    """Raises ContextInvalid if a text cannot be a token."""
    bare = _bare(token)
    if not bare or not bare.isascii() or not bare.isprintable() or " " in bare:
        raise ContextInvalid("a token is one word of ASCII letters, digits and signs", field="token")
    return (("authorization", f"Bearer {bare}"),)
