"""TLS for TCP connections between nodes.

OpenSSL implements the protocol (`ssl.SSLObject`), and this module moves the bytes. asyncio's own TLS is unsuitable because it
does not notify the protocol until the handshake succeeds, so stalled or foreign callers could be neither counted nor logged.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final

from cluster.foundation.security.certificates import CertificateIdentity, proof_of

RECORD_BYTES_MAX: Final = 16 * 1024
"""The maximum size of a TLS record. Smaller buffers are coalesced, because each record has a fixed overhead."""
ENCRYPTED_AT_ONCE_MAX: Final = 16 * RECORD_BYTES_MAX
"""OpenSSL's buffer never shrinks, so large frames are encrypted in chunks of this size."""


class TlsTransport:
    """A TLS wrapper around a TCP transport. The caller passes the bytes that it receives to `receive` for decryption.

    server_side: whether the connection is inbound, in which case the peer starts the handshake.
    read: extracts the identity from a certificate (DER).
    """

    __slots__ = ("_incoming", "_outgoing", "_read_certificate", "_ssl", "_transport", "established", "shown")

    def __init__(
        self,
        transport: asyncio.Transport,
        context: ssl.SSLContext,
        *,
        server_side: bool,
        read: Callable[[bytes], CertificateIdentity | None] = proof_of,
    ) -> None:
        self._transport = transport
        self._read_certificate = read
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._ssl = context.wrap_bio(self._incoming, self._outgoing, server_side)
        self.established = False
        """Whether the handshake is complete."""
        self.shown: CertificateIdentity | None = None
        """The identity in the peer's certificate, after the handshake."""
        if not server_side:
            with suppress(ssl.SSLWantReadError):
                self._ssl.do_handshake()
            self._pass_on()

    def receive(self, data: bytes) -> bytes:
        """Decrypt received bytes. Returns b"" for handshake data or a partial record.

        On failure, sends a TLS alert to the peer and raises ssl.SSLError.
        """
        self._incoming.write(data)
        try:
            if not self.established:
                self._ssl.do_handshake()
                self.established = True
                certificate = self._ssl.getpeercert(binary_form=True)
                self.shown = self._read_certificate(certificate) if certificate else None
            return self._read()
        except ssl.SSLWantReadError:
            return b""
        finally:
            self._pass_on()

    def _read(self) -> bytes:
        """Read all complete records. Checks for pending data first, because an exception costs more than a small record."""
        records: list[bytes] = []
        with suppress(ssl.SSLWantReadError):  # a partial record
            while self._incoming.pending or self._ssl.pending():
                record = self._ssl.read(RECORD_BYTES_MAX)
                if not record:  # the peer sent close_notify; discard later data so that it does not accumulate
                    self._incoming.read()
                    break
                records.append(record)
        return records[0] if len(records) == 1 else b"".join(records)

    def write(self, data: bytes) -> None:
        self.writelines([data])

    def writelines(self, buffers: Iterable[bytes]) -> None:
        """Write the buffers in as few records as possible without copying large ones."""
        small: list[bytes] = []
        for buffer in buffers:
            if len(buffer) < RECORD_BYTES_MAX:
                small.append(buffer)
                continue
            if small:
                self._encrypt(b"".join(small))
                small = []
            self._encrypt(buffer)
        if small:
            self._encrypt(b"".join(small))

    def close(self) -> None:
        """Send close_notify, and close the connection once it is flushed."""
        with suppress(ssl.SSLError):
            self._ssl.unwrap()
        self._pass_on()
        self._transport.close()

    def abort(self) -> None:
        self._transport.abort()

    def get_write_buffer_size(self) -> int:
        return self._transport.get_write_buffer_size()

    def get_extra_info(self, name: str) -> Any:
        return self._transport.get_extra_info(name)

    def _encrypt(self, data: bytes) -> None:
        if len(data) <= ENCRYPTED_AT_ONCE_MAX:
            self._ssl.write(data)
            self._pass_on()
            return
        rest = memoryview(data)
        while rest:
            self._ssl.write(rest[:ENCRYPTED_AT_ONCE_MAX])
            self._pass_on()
            rest = rest[ENCRYPTED_AT_ONCE_MAX:]

    def _pass_on(self) -> None:
        if self._outgoing.pending:
            self._transport.write(self._outgoing.read())
