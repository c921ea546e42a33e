"""Certificates from the cluster's CA for the host names of spaces, selected by Server Name Indication (SNI)."""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Callable, Collection

from cluster.foundation.security.certificates import Certificate
from cluster.foundation.security.tls import gateway_context


class HostCertificates:
    """A cache of one certificate per host name, issued on first use. A shared certificate would reveal all the names.

    default: the gateway's TLS context, which serves all other names.
    issue: signs a certificate for some names.
    """

    def __init__(self, default: ssl.SSLContext, issue: Callable[[Collection[str]], Certificate]) -> None:
        self._default = default
        self._issue = issue
        self._names: Collection[str] = ()
        self._contexts: dict[str, ssl.SSLContext] = {}

    def serve(self, names: Collection[str]) -> None:
        """Set the host names. Without any, handshakes run no callback."""
        self._names = names
        self._contexts = {name: context for name, context in self._contexts.items() if name in names}
        self._default.sni_callback = self._choose if names else None

    def discard(self) -> None:
        """Discard all certificates, because the CA has changed."""
        self._contexts.clear()

    def _choose(self, connection: ssl.SSLObject, requested: str | None, default: ssl.SSLContext) -> None:
        name = (requested or "").lower()
        if name in self._names and name not in self._contexts:
            with contextlib.suppress(OSError):  # loading needs a temporary file; the next handshake tries again
                self._contexts[name] = gateway_context(self._issue([name]))
        if name in self._contexts:
            connection.context = self._contexts[name]
