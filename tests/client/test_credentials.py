"""Tests for client authentication over TLS: tokens, token renewal, and error messages."""

from __future__ import annotations

import asyncio
import base64
import logging
import shlex
import threading
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.client import HandshakeFailed, Settings, connect, credentials
from cluster.client.connection import driver, token_refresh
from cluster.client.connection.handshake import plain_fallback
from cluster.client.context_file import Context
from cluster.client.contexts import Contexts
from cluster.client.credentials import Claims, Credentials, claims_of
from cluster.errors import ConfigurationInvalid, PermissionDenied, Unauthenticated, Unavailable
from cluster.foundation.access import Grant, Role
from cluster.foundation.guests import guest_of
from cluster.foundation.security.secrets import Secrets
from cluster.foundation.security.tokens import TokenSigner
from cluster.router.auth.stream_token import StreamToken
from tests.client.cluster_of_gateways import Relay, gateways
from tests.client.secure_gateway import ACCESS, secure_gateway
from tests.router.serving import eventually

ALICE = "alice@acme"
GUEST = "guest:" + "5a" * 32
QUICK = Settings(backoff_min_ms=1, backoff_max_ms=20)


async def test_a_token_opens_a_session_over_tls(tmp_path: Path) -> None:
    async with secure_gateway() as gateway:
        ca = tmp_path / "ca.pem"
        ca.write_bytes(gateway.ca.replace("\n", "\r\n").encode("utf-8-sig"))
        for token, authority in (
            (gateway.token(), gateway.ca),
            (gateway.token() + "\n", ca),
            (gateway.token, str(ca)),
        ):
            async with connect(gateway.address, token=token, ca=authority) as client:
                await client.create("text", "a")
                assert [key async for key, _ in client.list("text")] == ["a"]
                await client.delete("text", "a")


async def test_a_certificate_may_have_comments_in_any_language() -> None:
    async with secure_gateway() as gateway:
        proof = {"token": gateway.token(), "ca": f"# F\u0151tan\xfas\xedtv\xe1ny\n{gateway.ca}"}
        async with connect(gateway.address, **proof) as client:
            assert client.address == gateway.address
        error = await refusal(gateway.address, **proof, server_name="db2.example")
        assert error.details["cause"] == "name", "the certificate is read once more to say what is wrong"


async def test_a_certificate_may_have_another_name_than_the_address() -> None:
    """For example at the end of a tunnel."""
    async with secure_gateway("db.example") as gateway:
        proof = {"token": gateway.token(), "ca": gateway.ca}
        async with connect(gateway.address, **proof, server_name="db.example") as client:
            assert client.address == gateway.address
        error = await refusal(gateway.address, **proof, server_name="db2.example")
        assert (error.details["cause"], "db2.example" in str(error)) == ("name", True)


async def test_a_context_has_everything_that_a_client_needs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    async with secure_gateway() as gateway:
        context = Context((gateway.address,), gateway.ca, gateway.token())
        context.save(tmp_path / "friend.toml")
        Contexts.of_user({"XDG_CONFIG_HOME": str(tmp_path / "config")}).save("prod", context)
        (tmp_path / "token.txt").write_text(gateway.token() + "\r\n", encoding="utf-16")
        printing = shlex.join(["cat", str(tmp_path / "token.txt")])
        asked = Context((gateway.address,), gateway.ca, token_command=printing)
        Contexts.of_user({"XDG_CONFIG_HOME": str(tmp_path / "config")}).save("asked", asked)
        for named in ("prod", "asked", tmp_path / "friend.toml", str(tmp_path / "friend.toml")):
            async with connect(context=named) as client:
                assert client.address == gateway.address
        async with connect(context="prod", token=f"\ufeff{gateway.token()}\n"):
            pass  # so does a program get it that reads a file of Windows
        with pytest.raises(Unauthenticated):  # an argument replaces what the context has
            async with connect(context="prod", token="eyJ.x.y"):
                pass
        with pytest.raises(ConfigurationInvalid, match=r"saved contexts: asked, prod;"):
            connect(context="staging")


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        ({}, "token"),
        ({"token": "a b"}, "printable ASCII"),
        ({"token": ""}, "printable ASCII"),
        ({"token": "x", "principal": ALICE}, "omit the principal"),
        ({"principal": "jürgen@acme"}, "must be ASCII"),
        ({"token": "x", "ca": "/nowhere/ca.pem"}, "cannot read /nowhere/ca.pem"),
        ({"token": "x", "ca": __file__}, "not a PEM certificate"),
    ],
)
def test_arguments_that_cannot_work_are_refused_at_once(arguments: dict[str, Any], told: str) -> None:
    with pytest.raises(ConfigurationInvalid, match=told):
        connect("127.0.0.1:1", **arguments)


async def refusal(*addresses: str, **arguments: Any) -> Exception:
    with pytest.raises(Exception) as raised:  # noqa: PT011
        async with connect(*addresses, open_timeout_ms=60_000, **arguments):
            pass
    return raised.value


async def test_each_mistake_has_an_error_that_names_its_cause() -> None:
    other = Secrets.create().authority.certificate_pem.decode()
    async with secure_gateway() as gateway, secure_gateway("db.example", "10.1.2.3") as elsewhere, gateways() as plain:
        token = gateway.token()
        mistakes = [
            ((gateway.address,), {"token": token, "ca": other}, "authority", "another cluster"),
            ((gateway.address,), {"token": token}, "authority", "unknown CA"),
            ((elsewhere.address,), {"token": token, "ca": elsewhere.ca}, "name", "db.example, 10.1.2.3"),
            ((plain.addresses[0],), {"token": token, "ca": gateway.ca}, "plain_gateway", "plain cluster"),
            ((plain.addresses[0],), {"token": token}, "plain_gateway", "plain cluster"),
            ((plain.addresses[0],), {"token": GUEST, "ca": gateway.ca}, "plain_gateway", "plain cluster"),
            ((plain.addresses[0],), {"token": GUEST, "server_name": "db.example"}, "plain_gateway", "plain cluster"),
            ((gateway.address,), {"token": GUEST}, "authority", "unknown CA"),
            ((gateway.address,), {"principal": ALICE}, "plain_text", "TLS"),
            ((gateway.address,), {"token": gateway.token(ttl_s=-10_800), "ca": gateway.ca}, "expired", "expired 3 h ago"),
            ((gateway.address,), {"token": gateway.token("bob@guests"), "ca": gateway.ca}, "authority", "guests"),
        ]
        for addresses, arguments, cause, told in mistakes:
            error = await refusal(*addresses, **arguments)
            assert isinstance(error, HandshakeFailed | Unauthenticated), error
            assert (error.details["cause"], told in error.message) == (cause, True), error.message


@pytest.mark.parametrize(
    ("address", "falls_back"),
    [("127.0.0.1:1", True), ("[::1]:1", True), ("localhost:1", True), ("192.0.2.1:1", False), ("db.example:1", False)],
)
async def test_a_guest_omits_tls_only_on_loopback_and_without_its_token(address: str, falls_back: bool) -> None:
    plain = plain_fallback(HandshakeFailed("", cause="plain_gateway"), ("127.0.0.1:2", address), Credentials(token=GUEST))
    assert (plain and await plain.metadata()) == ((("moot-principal", guest_of(GUEST)),) if falls_back else None)


async def test_a_rejection_counts_however_late_it_arrives(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(driver, "STABLE_MS", 0)  # every answer takes longer than this
    async with secure_gateway() as gateway:
        error = await refusal(gateway.address, token=gateway.token(ttl_s=-10_800), ca=gateway.ca)
        assert isinstance(error, Unauthenticated), error


async def test_a_token_is_renewed_when_it_expires_or_is_refused() -> None:
    async with secure_gateway() as gateway:
        made = []

        async def token() -> str:
            if len(made) in (1, 2):
                made.append("")
                raise RuntimeError("the login page is down")
            made.append(gateway.token(ttl_s=600 * (len(made) + 1)))
            return made[-1]

        async with connect(gateway.address, token=token, ca=gateway.ca, settings=QUICK) as client:
            await client.create("text", "a")
            gateway.ahead_s = 1000  # only the gateway thinks that the first token has expired
            assert [key async for key, _ in client.list("text")] == ["a"]
            assert [bool(each) for each in made] == [True, False, False, True]


async def test_open_streams_get_newer_tokens_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """That of a worker too, and also after the source has failed once. The gateway says when the next one is needed."""
    monkeypatch.setattr(token_refresh, "RENEWED_AT", 0.0)
    monkeypatch.setattr(token_refresh, "PAUSE_S", 0.001)
    renewed: Counter[StreamToken] = Counter()
    renew = StreamToken.renew
    monkeypatch.setattr(StreamToken, "renew", lambda proof, token: renewed.update([proof]) or renew(proof, token))
    async with secure_gateway() as gateway, Relay(gateway.address) as relay:
        made = []

        def token() -> str:
            made.append(gateway.token(ttl_s=600 + len(made)))
            if len(made) == 3:
                raise RuntimeError("the login page is down")
            return made[-1]

        async with connect(relay.address, token=token, ca=gateway.ca, settings=QUICK) as client:
            working = asyncio.ensure_future(anext(aiter(client.asks("text"))))
            await eventually(lambda: len(renewed) == 2 and min(renewed.values()) > 1)
            working.cancel()
        assert relay.connections == 1


async def test_a_client_whose_tokens_expire_loses_and_repeats_nothing() -> None:
    async with secure_gateway() as gateway:
        async with connect(gateway.address, token=gateway.token, ca=gateway.ca, settings=QUICK) as client:
            await client.create("text", "a")
            watch = client.watch("text", "a")
            pending = []
            for round_ in range(6):
                await eventually(lambda: client.address != "")
                pending += [client.send_nowait("text", "a", "echo", b"%d" % (round_ * 50 + n)) for n in range(50)]
                await eventually(lambda count=round_ * 50: gateway.backend.documents["text", "a"].count > count)
                (proof,) = gateway.identity.streams
                proof._expire()
            answers = [await each for each in pending]
            assert [answer.position.index for answer in answers] == list(range(2, 302))
            async with asyncio.timeout(10):
                async for change in watch:
                    if change.view["count"] == 300:
                        break
        assert gateway.backend.documents["text", "a"].count == 300


async def test_a_client_with_an_expired_token_fails_instead_of_waiting() -> None:
    async with (
        secure_gateway() as gateway,
        Relay(gateway.address) as relay,
        connect(relay.address, token=gateway.token(), ca=gateway.ca, settings=QUICK) as client,
    ):
        await client.create("text", "a")
        watch = client.watch("text", "a")
        await anext(watch)
        gateway.ahead_s = 1000
        relay.cut()
        for waiting in (watch, client.list("text"), client.watch("text", "a")):
            with pytest.raises(Unauthenticated, match="expired"):
                await asyncio.wait_for(anext(waiting), 10)
        with pytest.raises(Unauthenticated, match="expired"):
            await client.send("text", "a", "echo")


@pytest.mark.parametrize("has_page_token", [True, False])
async def test_a_watch_fails_when_a_delegate_may_no_longer_act_for_its_user(monkeypatch, has_page_token):
    async with (
        secure_gateway() as gateway,
        connect(gateway.address, token=lambda: gateway.token("shop@acme"), ca=gateway.ca, settings=QUICK) as shop,
    ):
        own = [("authorization", f"Bearer {gateway.token('shop@acme')}")]
        token, _ = gateway.identity.delegated_token("", own, "ann@acme", 600, ["text"])
        ann = shop.acting_as(token=token) if has_page_token else shop.acting_as("ann@acme")
        await ann.create("text", "a")
        watch = ann.watch("text", "a")
        await anext(watch)
        granted = replace(ACCESS, grants=(*ACCESS.grants, Grant("ann@acme", Role.OBSERVER)))
        monkeypatch.setattr("tests.client.secure_gateway.ACCESS", granted)
        gateway.identity.learn()
        with pytest.raises(PermissionDenied, match="has a role"):
            await asyncio.wait_for(anext(watch), 30)


@pytest.mark.parametrize(
    ("cause", "final"), [("expired", True), ("signature", True), ("authority", False), ("not_yet_valid", False)]
)
def test_a_client_does_not_give_up_on_transient_errors(cause: str, final: bool) -> None:
    assert Credentials(token="eyJ.x.y").is_final(Unauthenticated("refused", cause=cause)) is final


async def test_a_refusal_is_recognised_at_the_first_attempt() -> None:
    """gRPC loses the reason if a stream is refused before its first frame is written."""
    async with secure_gateway() as gateway, Relay(gateway.address) as relay:
        for number in range(1, 11):
            error = await refusal(relay.address, token=gateway.token(ttl_s=-60), ca=gateway.ca)
            assert isinstance(error, Unauthenticated)
            assert relay.connections == number


async def test_a_source_of_tokens_that_always_fails_is_named_in_the_error() -> None:
    def token() -> str:
        raise RuntimeError("planted-secret")

    async with secure_gateway() as gateway:
        with pytest.raises(Unavailable, match="cannot obtain a token: RuntimeError") as raised:
            async with connect(gateway.address, token=token, ca=gateway.ca, open_timeout_ms=50):
                pass
        assert "planted-secret" not in str(raised.value)
        assert isinstance(raised.value.__cause__, RuntimeError)


async def test_a_hung_token_source_is_not_called_repeatedly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credentials, "TOKEN_TIMEOUT_S", 0.01)
    answered, called = threading.Event(), []

    async with secure_gateway() as gateway:

        def token() -> str:
            called.append(1)
            answered.wait()
            return gateway.token()

        opening = connect(gateway.address, token=token, ca=gateway.ca, open_timeout_ms=30_000, settings=QUICK)
        waiting = asyncio.ensure_future(opening.__aenter__())
        await eventually(lambda: opening._connection is not None and opening._connection._last_error is not None)
        answered.set()
        await waiting
        await opening.__aexit__(None, None, None)
        assert called == [1]


async def test_no_log_shows_a_token(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    async with secure_gateway() as gateway:
        valid, expired = gateway.token(), gateway.token(ttl_s=-60)
        async with connect(gateway.address, token=valid, ca=gateway.ca):
            pass
        error = await refusal(gateway.address, token=expired, ca=gateway.ca)
        shown = f"{caplog.text} {error!r} {error.__dict__} {Credentials(token=valid)!r}"
        assert not [token for token in (valid, expired) if token.split(".")[2] in shown]


def test_an_opaque_token_has_no_expiry() -> None:
    assert claims_of("opaque") == claims_of("a.b.c") == claims_of("a.e30.c") == Claims()
    assert claims_of(TokenSigner(Secrets.create().token_key, "c1").create("alice@staff", 60, 1000)) == Claims(
        "alice", "staff", 1060
    )


def test_a_token_nested_too_deeply_has_no_claims() -> None:
    claims = base64.urlsafe_b64encode(b'{"a":' + b"[" * 100_000).decode()
    assert claims_of(f"a.{claims}.c") == Claims()


async def test_streams_with_one_token_source_share_each_renewed_token() -> None:
    signer = TokenSigner(Secrets.create().token_key, "c1" * 16)
    made: list[str] = []

    async def source() -> str:
        made.append(signer.create("shop@acme", 600 * (len(made) + 1), 1_000_000))
        return made[-1]

    credentials = Credentials(token=source)
    await credentials.metadata()
    first, second = (1_000_000.0 + 600 * number for number in (1, 2))
    assert await asyncio.gather(*(credentials.newer_token(first) for _ in range(20))) == [made[1]] * 20
    assert await credentials.newer_token(second) == made[2]
    assert len(made) == 3


def test_a_token_is_sent_over_tls_even_without_a_ca() -> None:
    assert Credentials(token="token").secure
    assert not Credentials(principal=ALICE).secure


async def test_a_source_that_returns_an_unusable_token_counts_as_failing() -> None:
    async def source() -> str:
        return "two\nlines"

    with pytest.raises(Unavailable):
        await Credentials(token=source).metadata()
