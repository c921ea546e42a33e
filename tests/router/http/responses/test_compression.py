"""Tests that compression leaves the event loop free, and that its memory is bounded."""

from __future__ import annotations

import asyncio
import gzip
import threading

import pytest

from cluster.router.http.responses import compression
from cluster.router.http.responses.compression import Compressor, accepts_gzip


@pytest.mark.parametrize("header", ["gzip", "br, GZIP;q=0.5", "*", "gzip;q=0.001, *;q=0"])
def test_gzip_is_accepted(header):
    assert accepts_gzip(header)


@pytest.mark.parametrize("header", ["", "identity", "br", "gzip;q=0", "*, gzip ; q=0.00", "*;q=0"])
def test_gzip_is_not_accepted(header):
    assert not accepts_gzip(header)


async def test_waiting_bodies_are_bounded_even_if_their_clients_disconnect(monkeypatch):
    released, compressed = threading.Event(), []

    def blocked(body, *_, **__):
        assert released.wait(20), "the event loop is blocked"
        compressed.append(body)
        return body[:1]

    monkeypatch.setattr(gzip, "compress", blocked)
    monkeypatch.setattr(compression, "WAITING_BYTES_MAX", 6)
    monkeypatch.setattr(compression, "CACHE_BYTES_MAX", 2)
    compressor = Compressor()
    gone, *waiting = [asyncio.create_task(compressor.compress(body)) for body in (b"aa", b"aa", b"bb")]
    await asyncio.sleep(0)
    gone.cancel()
    await asyncio.wait([gone])
    assert await compressor.compress(b"cc") is None
    released.set()
    assert await asyncio.gather(*waiting) == [b"a", b"b"]
    assert [await compressor.compress(body) for body in (b"cc", b"bb", b"aa")] == [b"c", b"b", b"a"]
    assert compressed == [b"aa", b"bb", b"cc", b"aa"]
