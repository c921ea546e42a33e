"""Tests that a failed fetch of an issuer's keys names its cause."""

import asyncio
from types import SimpleNamespace

import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.security.certificates import CertificateAuthority
from cluster.node import issuer_keys
from cluster.node.issuer_keys import DISCOVERY, KEY_SET, fetch_keys
from tests.listening import TIMEOUT_S
from tests.node.issuer import local_issuer
from tests.router.scripted import Transport


def page(status, body=b""):
    return b"%d Status\r\ncontent-length: %d\r\n\r\n%b" % (status, len(body), body)


@pytest.fixture
async def issuer(monkeypatch):
    monkeypatch.setattr(issuer_keys, "TIMEOUT_S", TIMEOUT_S)  # a busy machine could use up the usual limit
    async with local_issuer() as running:
        yield running


async def cause_of(url, ca):
    with pytest.raises(InvalidRequest) as raised:
        await fetch_keys(url, ca)
    return raised.value.message


@pytest.mark.parametrize(
    ("pages", "cause"),
    [
        ({DISCOVERY: page(302)}, f"{DISCOVERY} returned status 302"),
        ({DISCOVERY: page(200, b"[]")}, f"{DISCOVERY} is not a valid discovery document"),
        ({DISCOVERY: b"nonsense\r\n\r\n"}, "the response is not valid HTTP"),
        ({KEY_SET: page(500)}, f"{KEY_SET} returned status 500"),
    ],
)
async def test_an_unusable_response_is_named(issuer, pages, cause):
    issuer.pages = pages
    assert f"{cause}; if nodes cannot reach the issuer" in await cause_of(issuer.base, issuer.ca)


async def test_an_untrusted_certificate_is_named(issuer):
    other = CertificateAuthority.create().certificate_pem.decode()
    assert "its certificate is not trusted" in await cause_of(issuer.base, other)
    assert issuer.asked == []


@pytest.mark.parametrize("scheme", ["http://", "https://ann@"])
async def test_keys_are_fetched_only_over_https_and_without_credentials(issuer, scheme):
    issuer.pages[DISCOVERY] = {"issuer": issuer.base, "jwks_uri": issuer.base.replace("https://", scheme) + "/keys"}
    assert "must begin with https://" in await cause_of(issuer.base, issuer.ca)
    assert issuer.asked == [DISCOVERY]


async def test_a_fetch_closes_its_connection_although_the_issuer_keeps_it_open(issuer, monkeypatch):
    reader = asyncio.StreamReader()
    reader.feed_data(b"HTTP/1.1 " + page(500))
    transport = Transport()

    async def connect(*address, **options):
        return reader, SimpleNamespace(write=transport.write, transport=transport)

    monkeypatch.setattr(asyncio, "open_connection", connect)
    await cause_of(issuer.base, issuer.ca)
    assert transport.is_closing()


async def test_a_fetch_is_limited_in_time(issuer, monkeypatch):
    monkeypatch.setattr(issuer_keys, "TIMEOUT_S", 0)
    assert "no complete response within 0 s" in await cause_of(issuer.base, issuer.ca)


async def test_a_failed_connection_is_named(issuer, monkeypatch):
    async def refuse(*address, **options):
        raise ConnectionRefusedError

    monkeypatch.setattr("asyncio.open_connection", refuse)
    assert f"cannot fetch keys from {issuer.base}: ConnectionRefusedError;" in await cause_of(issuer.base, issuer.ca)
