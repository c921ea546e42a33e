"""Tests for logins with an identity provider's tokens. Nodes fetch the provider's keys, and the cluster commits them.

The provider is a local server, and the system document responds immediately.
"""

from __future__ import annotations

import json
import time
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from cluster.errors import InvalidRequest, PermissionDenied, Unauthenticated, Unavailable
from cluster.foundation.access import SigningKey
from cluster.foundation.security.issuers import ASKED_AGAIN_S, CONFIRMED_S, IssuerTokenVerifier
from cluster.foundation.security.key_sets import KEY_SET_BYTES_MAX
from cluster.foundation.security.tokens import TokenSigner, TokenVerifier
from cluster.node import issuer_keys
from cluster.node.admin import access
from cluster.node.issuer_keys import IssuerKeys, fetch_keys
from cluster.router.auth.identity import Caller
from cluster.router.auth.stream_token import StreamToken
from cluster.router.auth.token_identity import TokenIdentity
from tests.foundation.security.providers import PROVIDERS, Provider, auth0, firebase, jwk, keycloak, rsa_key
from tests.node.admin.admin_node import Node
from tests.node.admin.full_requests import full_request
from tests.node.issuer import local_issuer

KEY = Ed25519PrivateKey.generate()
PEER = "ipv4:10.0.0.7:4711"


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """This machine may be busy."""
    monkeypatch.setattr(issuer_keys, "TIMEOUT_S", 60.0)


class Gateway:
    """Who calls at one node of a cluster. now_s: the clock of its keys."""

    def __init__(self, node: Node) -> None:
        self.now_s = 0.0
        self.keys = IssuerKeys(lambda request: node.send("access", request), clock_s=lambda: self.now_s)
        checking = TokenVerifier([KEY.public_key()], "c1", IssuerTokenVerifier(self.keys))
        self.identity = TokenIdentity(checking, lambda: node.cluster.access, signer=TokenSigner(KEY, "c1"))

    def caller(self, token: str) -> Caller:
        return self.identity.authenticate(PEER, [("authorization", f"Bearer {token}")])

    async def fetched(self) -> None:
        """Wait until no issuer is being asked."""
        for attempt in self.keys._attempts.values():
            await attempt.task


async def add(node: Node, provider: Provider, **changed: Any) -> dict[str, Any]:
    usual = {
        "anonymous": False,
        "issuer": provider.issuer,
        "audience": provider.audience,
        "keys": b"",
        "ca": "",
        "spaces": [],
        "reason": "",
    }
    return await node.add_authority(full_request("AddAuthority", **{"name": "acme", **usual, **changed}), consents=True)


@pytest.mark.slow
@pytest.mark.parametrize("made", PROVIDERS, ids=lambda made: made.__name__)
async def test_people_log_in_with_the_tokens_of_their_provider(made: Any) -> None:
    async with local_issuer() as issuer:
        provider, node = made(issuer.base), Node()
        issuer.pages = provider.pages
        assert await add(node, provider, ca=issuer.ca) == {"changed": True}
        gateway = Gateway(node)
        assert gateway.caller(provider.token(int(time.time()))) == Caller(f"{provider.agent}@acme")
        await gateway.fetched()
        assert await add(node, provider, ca=issuer.ca) == {"changed": False}
        with pytest.raises(InvalidRequest, match="not from the cluster"):
            await node.token("ann@acme")


async def test_the_certificate_of_an_issuer_may_have_comments_in_any_language() -> None:
    async with local_issuer() as issuer:
        provider = firebase(issuer.base)
        issuer.pages = provider.pages
        assert await fetch_keys(provider.issuer, f"# F\u0151tan\xfas\xedtv\xe1ny\n{issuer.ca}")


async def test_the_node_that_sees_a_new_key_distributes_it() -> None:
    async with local_issuer() as issuer:
        provider, node = keycloak(issuer.base), Node()
        issuer.pages = dict(provider.pages)
        await add(node, provider, ca=issuer.ca)
        gateway, offline = Gateway(node), Gateway(node)
        (certs,) = (path for path, page in provider.pages.items() if "keys" in page)
        issuer.pages[certs] = {"keys": [jwk(rsa_key("next"), "k2", "RS256")]}
        new = provider.token(int(time.time()), key=rsa_key("next"), header={"kid": "k2"})
        for _ in range(2):
            with pytest.raises(Unavailable, match="being fetched"):
                gateway.caller(new)
        await gateway.fetched()
        assert issuer.asked.count(certs) == 3, "when it was added, once for both calls, and to confirm the change"
        issuer.pages = {}
        for each in (gateway, offline):
            assert each.caller(new).principal == f"{provider.agent}@acme"


async def test_a_stream_continues_while_the_key_of_its_newer_token_is_fetched() -> None:
    async with local_issuer() as issuer:
        provider, node = keycloak(issuer.base), Node()
        issuer.pages = dict(provider.pages)
        await add(node, provider, ca=issuer.ca)
        gateway, now_s = Gateway(node), int(time.time())
        proof = StreamToken(gateway.identity, PEER, [("authorization", f"Bearer {provider.token(now_s - 60)}")], pytest.fail)
        until_ms = proof.expires_ms(0)
        (certs,) = (path for path, page in provider.pages.items() if "keys" in page)
        issuer.pages[certs] = {"keys": [jwk(rsa_key("next"), "k2", "RS256")]}
        newer = provider.token(now_s, key=rsa_key("next"), header={"kid": "k2"})
        for expected_ms in (until_ms, until_ms + 60_000):
            proof.renew(newer)
            assert proof.expires_ms(0) == expected_ms
            await gateway.fetched()
        proof.close()


async def test_an_issuer_is_asked_once_a_minute_and_confirmed_once_an_hour() -> None:
    async with local_issuer() as issuer:
        provider, node = firebase(issuer.base), Node()
        issuer.pages = provider.pages
        await add(node, provider, ca=issuer.ca)
        gateway, now_s = Gateway(node), int(time.time())
        forged = provider.token(now_s, key=rsa_key("next"), header={"kid": "f9"})
        issuer.asked.clear()
        with pytest.raises(Unavailable):
            gateway.caller(forged)
        await gateway.fetched()
        gateway.now_s = ASKED_AGAIN_S - 1
        with pytest.raises(Unauthenticated, match="does not publish"):
            gateway.caller(forged)
        gateway.caller(provider.token(now_s))
        assert len(issuer.asked) == 2, "the description and the keys"
        gateway.now_s = CONFIRMED_S
        gateway.caller(provider.token(now_s - 1))
        await gateway.fetched()
        assert len(issuer.asked) == 4


async def test_while_an_issuer_is_down_its_old_keys_stay_valid_and_new_ones_can_be_added(caplog: Any) -> None:
    async with local_issuer() as issuer:
        provider, node = auth0(issuer.base), Node()
        issuer.pages = provider.pages
        await add(node, provider, ca=issuer.ca)
        gateway, now_s = Gateway(node), int(time.time())
        issuer.pages = {}
        for _ in range(2):
            with pytest.raises(Unavailable):
                gateway.caller(provider.token(now_s, header={"kid": "a2"}))
            await gateway.fetched()
        assert "cannot refresh the signing keys of acme" in caplog.text
        assert gateway.caller(provider.token(now_s))
        gateway.keys.stop()


async def test_configured_keys_are_not_fetched() -> None:
    async with local_issuer() as issuer:
        provider, node = firebase(issuer.base), Node()
        await add(node, provider, keys=published(provider))
        gateway, now_s = Gateway(node), int(time.time())
        assert gateway.caller(provider.token(now_s))
        with pytest.raises(Unauthenticated, match="does not publish"):
            gateway.caller(provider.token(now_s, header={"kid": "f9"}))
        await gateway.fetched()
        assert issuer.asked == []


def published(provider: Provider) -> bytes:
    return json.dumps(provider.key_set).encode()


async def test_users_are_accepted_in_the_spaces_of_their_authority_only() -> None:
    async with local_issuer() as issuer:
        provider, node = firebase(issuer.base), Node()
        await add(node, provider, keys=published(provider), spaces=["chat", "cards"])
        gateway, token = Gateway(node), provider.token(int(time.time()))
        assert gateway.caller(token).spaces == {"chat", "cards"}
        page = gateway.identity.page_token(PEER, [("authorization", f"Bearer {token}")], "chat")
        assert gateway.caller(page) == Caller(f"{provider.agent}@acme", frozenset(("chat",)))
        await add(node, provider, keys=published(provider), spaces=["cards"])
        with pytest.raises(PermissionDenied, match=r"spaces: cards$"):
            gateway.caller(page)


async def test_a_name_never_goes_to_another_issuer() -> None:
    async with local_issuer() as issuer:
        provider, node = firebase(issuer.base), Node()
        await add(node, provider, keys=published(provider))
        await node.add("staff")
        for name, url, told in (
            ("acme", f"{issuer.base}/other", "choose a new one"),
            ("staff", provider.issuer, "signed by the cluster itself"),
            ("other", provider.issuer, "the authority acme already"),
        ):
            with pytest.raises(InvalidRequest, match=told):
                await add(node, provider, keys=published(provider), name=name, issuer=url)
    with pytest.raises(InvalidRequest, match="choose a new one"):
        await node.add("acme")
    assert [each.name for each in node.cluster.access.authorities] == ["acme", "staff"]


@pytest.mark.slow
async def test_invalid_issuers_are_rejected_with_the_cause_and_change_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node()
    async with local_issuer() as issuer, local_issuer() as elsewhere:
        found = {"issuer": f"{issuer.base}/", "jwks_uri": f"{issuer.base}/keys"}
        moved = f"302 Found\r\nlocation: {elsewhere.base}/keys\r\ncontent-length: 0\r\n\r\n".encode()
        large = b"200 OK\r\ncontent-length: %d\r\n\r\n" % (2 * KEY_SET_BYTES_MAX) + b" " * 2 * KEY_SET_BYTES_MAX
        cases: list[tuple[Any, Any, str]] = [
            (found | {"issuer": issuer.base}, {}, "identifies itself"),
            (found | {"issuer": f"{issuer.base}/{{tenantid}}/v2.0"}, {}, "multi-tenant"),
            (b"200 OK\r\ncontent-length: 2\r\n\r\nhi", {}, "not a valid discovery document"),
            (b'200 OK\r\ncontent-length: 14\r\n\r\n{"issuer":"\xff"}', {}, "not a valid discovery document"),
            (moved, {}, "openid-configuration returned status 302"),
            (found | {"jwks_uri": f"http{elsewhere.base[5:]}/keys"}, {}, "must begin with https://"),
            (found | {"jwks_uri": f"http{elsewhere.base[5:]}/keys"}, {}, "with --ca FILE"),
            (found, moved, "status 302"),
            (found, b"500 Oops\r\ncontent-length: 0\r\n\r\n", "status 500"),
            (found, large, f"exceeds {KEY_SET_BYTES_MAX} bytes"),
            (found, {"keys": []}, "HS256"),
            (found, b"\0\0\0", "not valid HTTP"),
        ]
        for description, keys, told in cases:
            issuer.pages = {"/.well-known/openid-configuration": description, "/keys": keys}
            with pytest.raises(InvalidRequest, match=told):
                await add(node, auth0(issuer.base), ca=issuer.ca)
        with pytest.raises(InvalidRequest, match="certificate is not trusted"):
            await fetch_keys(f"{issuer.base}/")
        issuer.pages["/keys"] = None
        monkeypatch.setattr(issuer_keys, "TIMEOUT_S", 0.2)
        with pytest.raises(InvalidRequest, match="no complete response"):
            await fetch_keys(f"{issuer.base}/", issuer.ca)
        assert elsewhere.asked == []
    assert node.cluster.access.authorities == ()


async def test_keys_committed_late_do_not_restore_a_withdrawn_key() -> None:
    node = Node()
    first, withdrawn, newest = [(SigningKey(name, "RS256", b"key"),) for name in ("k1", "k2", "k3")]
    issuer = {"name": "acme", "url": "https://login.example"}
    await node.send("access", {"do": "add_issuer", **issuer, "audience": "chat", "keys": first})
    published = [withdrawn]

    async def fetch(url: str, ca: str) -> tuple[SigningKey, ...]:
        answer, published[0] = published[0], newest
        await node.send("access", {"do": "replace_keys", **issuer, "keys": newest})  # another node is faster
        return answer

    keys = IssuerKeys(lambda request: node.send("access", request), fetch)
    keys.refresh(node.cluster.access.authorities[0], CONFIRMED_S)
    await keys._attempts["acme"].task
    assert node.cluster.access.authorities[0].issuer.keys == newest


async def test_claims_are_selected_once_and_go_with_their_authority() -> None:
    node, provider = Node(), auth0("https://127.0.0.1")
    keys = json.dumps(provider.key_set).encode()
    await add(node, provider, keys=keys)
    for changed in (True, False):
        assert await add(node, provider, keys=keys, email_if=["email_verified"]) == {"changed": changed}
    await access.remove_authority(node.context, {"name": "acme", "reason": ""})
    assert node.current.claims == ()


@pytest.mark.parametrize("setting", [{"other_audiences": ["app"]}, {"moved_from": "https://127.0.0.1/old"}])
async def test_a_repeated_change_of_audiences_or_move_has_no_effect(setting) -> None:
    node, provider = Node(), auth0("https://127.0.0.1")
    keys = json.dumps(provider.key_set).encode()
    await add(node, provider, keys=keys, issuer=setting.get("moved_from", provider.issuer))
    assert [(await add(node, provider, keys=keys, **setting))["changed"] for _ in range(2)] == [True, False]


async def test_an_unknown_authority_cannot_move() -> None:
    node, provider = Node(), auth0("https://127.0.0.1")
    with pytest.raises(InvalidRequest, match="no authority"):
        await add(node, provider, keys=json.dumps(provider.key_set).encode(), moved_from="https://127.0.0.1/old")


async def test_a_repetition_reports_what_it_removes() -> None:
    node, provider = Node(), auth0("https://127.0.0.1")
    keys = json.dumps(provider.key_set).encode()
    lists = {"spaces": ["chat"], "reach": ["https://api.example"], "email_if": ["hd"], "groups": ["a,b"]}
    texts = {"client_id": "web", "groups_claim": "roles"}
    await add(node, provider, keys=keys, ca="PEM", other_audiences=["app", "kept"], **lists, **texts)
    removed = (await add(node, provider, keys=keys, other_audiences=["kept"]))["removed"]
    expected = {"audience": "app", "ca": "", **texts, **{name: value for name, (value,) in lists.items()}}
    assert sorted((each["name"], each["value"]) for each in removed) == sorted(expected.items())
