"""Tests for the TLS layer, with the test moving the bytes between both ends."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from typing import cast

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.node.transport.tcp_tls import RECORD_BYTES_MAX, TlsTransport
from tests.node.transport.secured import FOREIGN, certificate, contexts

N1, N2, STRANGER = (contexts(each) for each in (certificate("n1"), certificate("n2"), certificate("n2", authority=FOREIGN)))
RECORD_HEADER_BYTES = 5


class Below:
    """A transport that keeps what is written."""

    def __init__(self) -> None:
        self.written = b""
        self.closed = False

    def write(self, data: bytes) -> None:
        self.written += data

    def close(self) -> None:
        self.closed = True

    def take(self) -> bytes:
        taken, self.written = self.written, b""
        return taken


class End:
    def __init__(self, context: ssl.SSLContext, *, server_side: bool) -> None:
        self.below = Below()
        self.tls = TlsTransport(cast(asyncio.Transport, self.below), context, server_side=server_side)


def connected() -> tuple[End, End]:
    """The end that dialled, and the one that accepted."""
    dialler, acceptor = End(N2.dialling, server_side=False), End(N1.accepting, server_side=True)
    while dialler.below.written or acceptor.below.written:
        acceptor.tls.receive(dialler.below.take())
        dialler.tls.receive(acceptor.below.take())
    assert dialler.tls.established
    assert acceptor.tls.established
    return dialler, acceptor


def records(data: bytes) -> int:
    count = 0
    while data:
        data = data[RECORD_HEADER_BYTES + int.from_bytes(data[3:RECORD_HEADER_BYTES], "big") :]
        count += 1
    return count


def test_both_ends_authenticate() -> None:
    dialler, acceptor = connected()
    assert dialler.tls.shown is not None
    assert acceptor.tls.shown is not None
    assert (dialler.tls.shown.uri[-2:], acceptor.tls.shown.uri[-2:]) == ("n1", "n2")


@pytest.mark.slow
@given(
    sizes=st.lists(st.sampled_from([0, 1, 8, 200, RECORD_BYTES_MAX - 1, RECORD_BYTES_MAX, 600_000]), max_size=8),
    cuts=st.lists(st.integers(1, 40_000), max_size=12),
)
def test_written_data_arrives_however_it_is_split(sizes: list[int], cuts: list[int]) -> None:
    dialler, acceptor = connected()
    buffers = [bytes([number]) * size for number, size in enumerate(sizes)]
    dialler.tls.writelines(buffers)
    data, received = dialler.below.take(), b""
    for cut in [*cuts, len(data) + 1]:
        received += acceptor.tls.receive(data[:cut])
        data = data[cut:]
    assert received == b"".join(buffers)


def test_small_buffers_share_a_record() -> None:
    dialler, _ = connected()
    dialler.tls.writelines([bytes(8), bytes(200)] * 8)
    assert records(dialler.below.take()) == 1


def test_the_close_is_announced_and_nothing_is_delivered_after_it() -> None:
    dialler, acceptor = connected()
    dialler.tls.write(b"last")
    dialler.tls.close()
    assert dialler.below.closed
    assert acceptor.tls.receive(dialler.below.take() + b"an attacker goes on") == b"last"
    assert acceptor.tls.receive(b"and on") == b""
    assert not acceptor.tls._incoming.pending, "and nothing is kept"


def test_an_altered_byte_ends_the_connection() -> None:
    dialler, acceptor = connected()
    dialler.tls.write(b"a frame")
    data = dialler.below.take()
    with pytest.raises(ssl.SSLError):
        acceptor.tls.receive(data[:-1] + bytes([data[-1] ^ 1]))
    with pytest.raises(ssl.SSLError):
        dialler.tls.receive(acceptor.below.take())


@pytest.mark.slow
@given(garbage=st.binary(min_size=1, max_size=2_000), after=st.booleans())
def test_garbage_is_an_error_of_tls_or_nothing(garbage: bytes, after: bool) -> None:
    end = connected()[1] if after else End(N1.accepting, server_side=True)
    with contextlib.suppress(ssl.SSLError):
        assert end.tls.receive(b"\x16\x03\x01" + garbage) == b""


def test_a_certificate_of_another_ca_is_rejected_and_its_owner_is_notified() -> None:
    dialler, acceptor = End(N2.dialling, server_side=False), End(STRANGER.accepting, server_side=True)
    acceptor.tls.receive(dialler.below.take())
    with pytest.raises(ssl.SSLCertVerificationError):
        dialler.tls.receive(acceptor.below.take())
    with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
        acceptor.tls.receive(dialler.below.take())
