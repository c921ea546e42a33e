"""Tests that a failed fetch of an issuer's keys names its cause."""

import asyncio
import gc
import socket
from contextlib import suppress

import h11
import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.security.certificates import CertificateAuthority
from cluster.foundation.security.key_sets import KEY_SET_BYTES_MAX
from cluster.node import issuer_keys
from cluster.node.issuer_keys import DISCOVERY, KEY_SET, fetch_keys
from tests.listening import TIMEOUT_S, listening
from tests.node.issuer import issuer_context, local_issuer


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


async def test_an_invalid_response_leaves_no_reference_cycle(issuer):
    def parser_errors():
        return [each for each in gc.get_objects() if type(each) is h11.RemoteProtocolError]

    issuer.pages = {DISCOVERY: b"nonsense\r\n\r\n"}
    gc.disable()
    try:
        before = parser_errors()
        await cause_of(issuer.base, issuer.ca)
        assert parser_errors() == before
    finally:
        gc.enable()


async def test_an_untrusted_certificate_is_named(issuer):
    other = CertificateAuthority.create().certificate_pem.decode()
    assert "its certificate is not trusted" in await cause_of(issuer.base, other)
    assert issuer.asked == []


@pytest.mark.parametrize("scheme", ["http://", "https://ann@"])
async def test_keys_are_fetched_only_over_https_and_without_credentials(issuer, scheme):
    issuer.pages[DISCOVERY] = {"issuer": issuer.base, "jwks_uri": issuer.base.replace("https://", scheme) + "/keys"}
    assert "must begin with https://" in await cause_of(issuer.base, issuer.ca)
    assert issuer.asked == [DISCOVERY]


async def test_a_fetch_closes_its_connection_although_the_issuer_keeps_it_open(issuer):
    closed = asyncio.Event()

    async def keep_open(reader, writer):
        await issuer.serve(reader, writer)
        with suppress(OSError):
            await reader.read()
        closed.set()

    issuer.pages = {DISCOVERY: page(500)}
    async with listening(keep_open, issuer_context()) as port:
        assert "status 500" in await cause_of(f"https://127.0.0.1:{port}", issuer.ca)
        await asyncio.wait_for(closed.wait(), TIMEOUT_S)


async def test_a_fetch_is_limited_in_size(issuer):
    issuer.pages = {KEY_SET: page(200, b" " * (KEY_SET_BYTES_MAX + 1))}
    assert f"exceeds {KEY_SET_BYTES_MAX} bytes" in await cause_of(issuer.base, issuer.ca)


async def test_a_fetch_follows_no_redirect_and_uses_no_proxy(issuer, monkeypatch):
    monkeypatch.setenv("https_proxy", issuer.base)
    monkeypatch.setenv("no_proxy", "")
    issuer.pages = {DISCOVERY: b"302 Found\r\nlocation: /moved\r\ncontent-length: 0\r\n\r\n"}
    assert "status 302" in await cause_of(issuer.base, issuer.ca)
    assert issuer.asked == [DISCOVERY]


async def test_a_fetch_is_limited_in_time(issuer, monkeypatch):
    monkeypatch.setattr(issuer_keys, "TIMEOUT_S", 0)
    assert "no complete response within 0 s" in await cause_of(issuer.base, issuer.ca)


async def test_a_failed_connection_is_named(issuer):
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        url = f"https://127.0.0.1:{deaf.getsockname()[1]}"
        assert f"cannot fetch keys from {url}: Connection refused;" in await cause_of(url, issuer.ca)


@pytest.mark.parametrize("ending", [":99999/keys", ":1/\x00"])
async def test_a_malformed_url_of_the_keys_is_an_invalid_request(issuer, ending):
    issuer.pages[DISCOVERY] = {"issuer": issuer.base, "jwks_uri": f"https://127.0.0.1{ending}"}
    assert "cannot fetch keys" in await cause_of(issuer.base, issuer.ca)
