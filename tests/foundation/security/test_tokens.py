"""Tests that a token authenticates a principal to one cluster until it expires, and that forgeries are cheap to reject."""

from __future__ import annotations

import base64
import hmac
import json
import math
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from msgspec.structs import replace

from cluster.errors import InvalidName, InvalidRequest, Unauthenticated
from cluster.foundation.security import tokens
from cluster.foundation.security.tokens import FAILED_SIGNATURES_PER_SECOND, LEEWAY_S, Token, TokenSigner, TokenVerifier
from cluster.ids import Principal

KEY = Ed25519PrivateKey.generate()
FOREIGN = Ed25519PrivateKey.generate()
CLUSTER = "c1" * 16
NOW_S = 1_800_000_000
SIGNER = TokenSigner(KEY, CLUSTER)
HERE = "10.0.0.7"


@pytest.fixture(name="verifier")
def new_verifier() -> TokenVerifier:
    return TokenVerifier([KEY.public_key()], CLUSTER)


def claims_of(token: str) -> dict[str, Any]:
    claims: dict[str, Any] = jwt.decode(token, options={"verify_signature": False})
    return claims


def signed(key: Ed25519PrivateKey = KEY, headers: dict[str, Any] | None = None, **changed: Any) -> str:
    """A token like that of alice@staff, with other claims; None takes one away."""
    usual = SIGNER.create("alice@staff", 60, NOW_S)
    claims = {name: value for name, value in (claims_of(usual) | changed).items() if value is not None}
    return jwt.encode(claims, key, "EdDSA", jwt.get_unverified_header(usual) | (headers or {}))


def spelt(header: dict[str, Any], claims: dict[str, Any], signature: bytes | None = None) -> str:
    """A token that no library would make. signature: by default an HMAC with the public key, which everybody may know."""

    def encoded(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    text = encoded(json.dumps(header).encode()) + b"." + encoded(json.dumps(claims).encode())
    public = KEY.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)
    made = hmac.digest(public, text, "sha256") if signature is None else signature
    return (text + b"." + encoded(made)).decode()


def test_a_token_authenticates_its_principal_until_it_expires(verifier: TokenVerifier) -> None:
    token = SIGNER.create("alice@staff", 60, NOW_S)
    valid = Token(Principal("alice", "staff"), NOW_S + 60, NOW_S)
    for now_s in (NOW_S, NOW_S, NOW_S + 59.9, NOW_S + 60 + LEEWAY_S - 0.1, NOW_S - LEEWAY_S):
        assert replace(verifier.verify(token, HERE, now_s), key="") == valid
    with pytest.raises(Unauthenticated) as raised:
        verifier.verify(token, HERE, NOW_S + 60 + LEEWAY_S)
    assert raised.value.details == {"cause": "expired"}


def test_an_agent_may_be_an_address(verifier: TokenVerifier) -> None:
    token = SIGNER.create("alice@example.org@staff", 60, NOW_S)
    assert verifier.verify(token, HERE, NOW_S).principal == Principal("alice@example.org", "staff")


def test_only_principals_get_tokens() -> None:
    with pytest.raises(InvalidName):
        SIGNER.create("alice", 60, NOW_S)


HEADER = jwt.get_unverified_header(SIGNER.create("alice@staff", 60, NOW_S))
CLAIMS = claims_of(SIGNER.create("alice@staff", 60, NOW_S))
FORGED = {
    "empty": ("", "malformed"),
    "garbage": ("garbage", "malformed"),
    "not ASCII": ("é.ß.ø", "malformed"),
    "too long": ("a" * 20_000, "malformed"),
    "deep": (spelt({"alg": "EdDSA"}, {}, b"").replace(".", "." + base64.b64encode(b"[" * 1_500).decode(), 1), "malformed"),
    "not UTF-8": (jwt.PyJWS().encode(b'{"iss":"\xff"}', KEY, "EdDSA", HEADER), "malformed"),
    "a part is missing": (signed().rpartition(".")[0], "malformed"),
    "no issuer": (signed(iss=None), "malformed"),
    "no end": (signed(exp=None), "malformed"),
    "an end that is no number": (signed(exp="never"), "malformed"),
    "a beginning beyond all numbers": (signed(FOREIGN, iat=10**400), "malformed"),
    "an end before all numbers": (signed(FOREIGN, exp=-(10**400)), "malformed"),
    "no agent": (signed(sub=""), "malformed"),
    "a control character": (signed(sub="alice\n"), "malformed"),
    "another issuer": (signed(iss="https://accounts.example"), "other_cluster"),
    "another audience": (signed(aud="other"), "other_cluster"),
    "another cluster": (TokenSigner(KEY, "c2" * 16).create("alice@staff", 60, NOW_S), "other_cluster"),
    "another key": (TokenSigner(FOREIGN, CLUSTER).create("alice@staff", 60, NOW_S), "signature"),
    "another key under our id": (signed(FOREIGN), "signature"),
    "another key id": (signed(headers={"kid": "0"}), "signature"),
    "altered": (spelt(HEADER, CLAIMS | {"sub": "bob"}, bytes(64)), "signature"),
    "cut off": (signed()[:-6], "signature"),
    "none": (spelt(HEADER | {"alg": "none"}, CLAIMS, b""), "signature"),
    "HS256 with the public key": (spelt(HEADER | {"alg": "HS256"}, CLAIMS), "signature"),
    "HMAC under the right algorithm": (spelt(HEADER, CLAIMS), "signature"),
    "unknown extension": (spelt(HEADER | {"crit": ["x"], "x": 1}, CLAIMS), "malformed"),
    "expired": (SIGNER.create("alice@staff", 60, NOW_S - 600), "expired"),
    "not yet valid": (SIGNER.create("alice@staff", 60, NOW_S + 600), "not_yet_valid"),
}


@pytest.mark.parametrize(("token", "cause"), FORGED.values(), ids=FORGED)
def test_an_invalid_token_is_rejected_with_its_cause(verifier: TokenVerifier, token: str, cause: str) -> None:
    for _ in range(2):  # a refusal is not remembered as a proof
        with pytest.raises(Unauthenticated) as raised:
            verifier.verify(token, HERE, NOW_S)
        assert raised.value.details["cause"] == cause
        assert len(token) < 10 or token not in str(raised.value)


def test_a_replaced_key_is_valid_until_its_expiry(verifier: TokenVerifier) -> None:
    """Also for tokens that were checked before, and for streams, which end when their token does."""
    old = SIGNER.create("alice@staff", 600, NOW_S)
    assert verifier.verify(old, HERE, NOW_S).expires_s == NOW_S + 600
    verifier.replace_keys([(FOREIGN.public_key(), math.inf), (KEY.public_key(), NOW_S + 60)])
    assert verifier.verify(TokenSigner(FOREIGN, CLUSTER).create("bob@staff", 60, NOW_S), HERE, NOW_S)
    assert verifier.verify(old, HERE, NOW_S).expires_s == NOW_S + 60
    with pytest.raises(Unauthenticated, match="current key"):
        verifier.verify(old, HERE, NOW_S + 60)
    verifier.replace_keys([(FOREIGN.public_key(), math.inf)])
    with pytest.raises(Unauthenticated, match="current key"):
        verifier.verify(old, HERE, NOW_S)


def test_signature_checks_are_rate_limited_under_a_flood_of_forged_tokens(verifier: TokenVerifier) -> None:
    """Who is known is served meanwhile, also from the same address."""
    known, late = (SIGNER.create(name, 60, NOW_S) for name in ("alice@staff", "bob@staff"))
    verifier.verify(known, HERE, NOW_S)

    def cause(token: str, address: str = HERE, now_s: float = NOW_S) -> str:
        with pytest.raises(Unauthenticated) as raised:
            verifier.verify(token, address, now_s)
        return raised.value.details["cause"]

    forged = [signed(FOREIGN, sub=f"mallory{number}") for number in range(FAILED_SIGNATURES_PER_SECOND + 1)]
    assert [cause(token) for token in forged] == ["signature"] * FAILED_SIGNATURES_PER_SECOND + ["too_many_failures"]
    assert cause(late) == "too_many_failures"
    assert verifier.verify(known, HERE, NOW_S)
    assert verifier.verify(late, "10.0.0.8", NOW_S)
    assert cause(forged[0], now_s=NOW_S + 1) == "signature"


def test_the_token_cache_is_bounded(verifier: TokenVerifier, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tokens, "REMEMBERED_MAX", 2)
    made = [SIGNER.create(f"user{number}@staff", 60, NOW_S) for number in range(4)]
    for token in [*made, *made]:
        assert verifier.verify(token, HERE, NOW_S)
    assert len(verifier._known) == 2


def test_claims_that_are_not_a_json_object_are_rejected(verifier: TokenVerifier) -> None:
    with pytest.raises(InvalidRequest, match="not valid JSON"):
        verifier.read_claims(jwt.PyJWS().encode(b"[]", KEY, "EdDSA"))
