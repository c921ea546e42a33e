"""Tests that an external issuer's tokens authenticate users of one authority for as long as the cluster metadata trusts it."""

from __future__ import annotations

import base64
import json
import sys
from hashlib import sha256
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.errors import InvalidRequest, Unauthenticated, Unavailable
from cluster.foundation.access import Authority, Issuer
from cluster.foundation.security import issuers
from cluster.foundation.security.issuers import IssuerTokenVerifier
from cluster.foundation.security.key_sets import read_key_set
from cluster.foundation.security.tokens import LEEWAY_S, TokenSigner, TokenVerifier
from cluster.ids import Principal
from tests.foundation.security.providers import HOUR_S, PROVIDERS, Provider, jwk, keycloak, rsa_key, supabase
from tests.foundation.security.signing_keys import Keys

NOW_S = 1_800_000_000
HERE = "10.0.0.7"
BASE = "https://login.example"
KEYCLOAK = keycloak(BASE)
CLUSTER_KEY = Ed25519PrivateKey.generate()


def registered(provider: Provider, name: str = "acme", **changed: Any) -> Authority:
    keys = read_key_set(json.dumps(provider.key_set))
    return Authority(
        name, "n1@node", 0, Issuer(**{"url": provider.issuer, "audience": provider.audience, "keys": keys, **changed})
    )


def verifier(*authorities: Authority, keys: Keys | None = None) -> TokenVerifier:
    made = TokenVerifier([CLUSTER_KEY.public_key()], "c1", IssuerTokenVerifier(keys or Keys()))
    made.know(authorities or (registered(KEYCLOAK),))
    return made


def refusal(token: str, checking: TokenVerifier | None = None, now_s: float = NOW_S) -> Unauthenticated:
    with pytest.raises(Unauthenticated) as raised:
        (checking or verifier()).verify(token, HERE, now_s)
    return raised.value


@pytest.mark.parametrize("made", PROVIDERS, ids=lambda made: made.__name__)
def test_a_token_names_its_user_by_the_id_at_the_provider(made: Any) -> None:
    provider = made(BASE)
    checking, token = verifier(registered(provider)), provider.token(NOW_S)
    for now_s in (NOW_S - LEEWAY_S, NOW_S, NOW_S + HOUR_S + LEEWAY_S - 0.1):
        assert checking.verify(token, HERE, now_s).principal == Principal(provider.agent, "acme")
    assert refusal(token, checking, NOW_S + HOUR_S + LEEWAY_S).details["cause"] == "expired"


def test_a_user_is_one_principal_with_every_audience() -> None:
    checking = verifier(registered(KEYCLOAK, audience="web", other_audiences=("app",)))
    found = {checking.verify(KEYCLOAK.token(NOW_S, aud=each), HERE, NOW_S).principal for each in ("web", "app", ["x", "app"])}
    assert found == {Principal(KEYCLOAK.agent, "acme")}
    assert "requires 'web' or 'app'" in refusal(KEYCLOAK.token(NOW_S, aud="other", azp="web"), checking).message


@pytest.mark.parametrize("changed", [{"other_audiences": ()}, {"url": "https://new.example"}])
def test_a_verified_token_stops_counting_with_its_audience_or_issuer(changed: dict[str, Any]) -> None:
    checking, token = verifier(registered(KEYCLOAK, other_audiences=("app",))), KEYCLOAK.token(NOW_S, aud="app")
    valid = checking.verify(token, HERE, NOW_S)
    assert checking.counts(valid, NOW_S)
    checking.know((registered(KEYCLOAK, **{"other_audiences": ("app",), **changed}),))
    assert not checking.counts(valid, NOW_S)
    assert refusal(token, checking).details["cause"] in ("audience", "issuer")


def test_google_has_two_names() -> None:
    google = "https://accounts.google.com"
    checking = verifier(registered(KEYCLOAK, url=google))
    valid = checking.verify(KEYCLOAK.token(NOW_S, iss="accounts.google.com"), HERE, NOW_S)
    assert valid == checking.verify(KEYCLOAK.token(NOW_S, iss=google), HERE, NOW_S)
    assert refusal(KEYCLOAK.token(NOW_S, iss="http://accounts.google.com"), checking).details["cause"] == "issuer"


def test_only_a_subject_that_does_not_fit_becomes_a_digest() -> None:
    def agent(subject: str) -> str:
        return verifier().verify(KEYCLOAK.token(NOW_S, sub=subject), HERE, NOW_S).principal.agent

    for subject in ("a" * 251, "é" * 125, "moot-sha256-ann"):
        assert agent(subject) == subject
    for subject in ("a" * 252, "a" * 255, "a" * 254 + "b", "é" * 126):
        assert agent(subject) == f"moot-sha256-{sha256(subject.encode()).hexdigest()}"


def shared_secret(kid: str) -> str:
    """Signed with the public key as if it were a secret, by hand: libraries refuse to."""
    public = rsa_key().public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    claims = {"iat": NOW_S, "exp": NOW_S + HOUR_S, **KEYCLOAK.claims}
    return jwt.PyJWS().encode(json.dumps(claims).encode(), base64.b64encode(public), "HS256", {"kid": kid})


def unsigned() -> str:
    header, _, rest = KEYCLOAK.token(NOW_S).partition(".")
    told = json.loads(base64.urlsafe_b64decode(header + "==")) | {"alg": "none"}
    return f"{base64.urlsafe_b64encode(json.dumps(told).encode()).decode().rstrip('=')}.{rest.partition('.')[0]}."


def not_utf_8() -> str:
    claims = {"iat": NOW_S, "exp": NOW_S + HOUR_S, **KEYCLOAK.claims, "sub": "!"}
    return jwt.PyJWS().encode(json.dumps(claims).encode().replace(b'"!"', b'"\xff"'), rsa_key(), "RS256", {"kid": "k1"})


ATTACKS = {
    "another issuer": (KEYCLOAK.token(NOW_S, iss="https://evil.example"), "issuer"),
    "another realm": (KEYCLOAK.token(NOW_S, iss=f"{BASE}/realms/other"), "issuer"),
    "another audience": (KEYCLOAK.token(NOW_S, aud="account"), "audience"),
    "no audience": (KEYCLOAK.token(NOW_S, aud=None), "audience"),
    "another key under this id": (KEYCLOAK.token(NOW_S, key=rsa_key("next")), "signature"),
    "the key for encryption": (KEYCLOAK.token(NOW_S, key=rsa_key("next"), header={"kid": "k0"}), "key"),
    "an unknown key": (KEYCLOAK.token(NOW_S, header={"kid": "k9"}), "key"),
    "no key id": (jwt.encode({"iat": NOW_S, "exp": NOW_S + 60, **KEYCLOAK.claims}, rsa_key(), "RS256"), "key"),
    "none": (unsigned(), "signature"),
    "HS256 with the public key": (shared_secret("k1"), "shared_secret"),
    "another algorithm of the same key": (
        jwt.encode({"iat": NOW_S, "exp": NOW_S + 60, **KEYCLOAK.claims}, rsa_key(), "RS512", {"kid": "k1"}),
        "signature",
    ),
    "cut off": (KEYCLOAK.token(NOW_S)[:-2], "signature"),
    "for logging out": (KEYCLOAK.token(NOW_S, header={"typ": "logout+jwt"}), "malformed"),
    "expired": (KEYCLOAK.token(NOW_S - 2 * HOUR_S), "expired"),
    "not yet valid": (KEYCLOAK.token(NOW_S, nbf=NOW_S + 600), "not_yet_valid"),
    "from the future": (KEYCLOAK.token(NOW_S + 600), "not_yet_valid"),
    "no end": (KEYCLOAK.token(NOW_S, exp=None), "malformed"),
    "no user": (KEYCLOAK.token(NOW_S, sub=None), "malformed"),
    "not UTF-8": (not_utf_8(), "malformed"),
    "a user that is no name": (KEYCLOAK.token(NOW_S, sub="ann\n"), "malformed"),
    "a long user that is no name": (KEYCLOAK.token(NOW_S, sub="a" * 254 + "\n"), "malformed"),
    "too long a user": (KEYCLOAK.token(NOW_S, sub="a" * 256), "malformed"),
    "the digest of a long user": (KEYCLOAK.token(NOW_S, sub=f"moot-sha256-{sha256(b'a' * 255).hexdigest()}"), "malformed"),
    "an issuer without its scheme": (KEYCLOAK.token(NOW_S, iss=KEYCLOAK.issuer.removeprefix("https://")), "issuer"),
    "the alias of another issuer": (KEYCLOAK.token(NOW_S, iss="accounts.google.com"), "issuer"),
    "opaque": ("Ib1Yq8hGx2Jm0K3T", "opaque"),
    "encrypted": ("e30..aaaa.bbbb.cccc", "opaque"),
}


@pytest.mark.parametrize(("token", "cause"), ATTACKS.values(), ids=ATTACKS)
def test_an_invalid_token_is_rejected_with_its_cause(token: str, cause: str) -> None:
    checking = verifier()
    for _ in range(2):
        refused = refusal(token, checking)
        assert refused.details["cause"] == cause
        assert token not in str(refused)


def test_errors_say_what_to_change_at_the_provider() -> None:
    for token, told in (
        ("Ib1Yq8hGx2Jm0K3T", "API identifier as `audience`"),
        (shared_secret("k1"), "migrate to JWT signing keys"),
        (KEYCLOAK.token(NOW_S, aud=None), "audience mapper"),
        (KEYCLOAK.token(NOW_S, aud=None, azp="https://app.example"), "Clerk: add the claim `aud`"),
        (KEYCLOAK.token(NOW_S, aud=None, client_id="chat", token_use="access"), "Cognito: send the ID token"),
        (KEYCLOAK.token(NOW_S, aud="account"), "audience is 'account', but this cluster requires 'chat'"),
    ):
        assert told in refusal(token).message


def test_an_unknown_key_is_fetched_unless_the_token_has_expired() -> None:
    keys = Keys(coming=True)
    checking = verifier(keys=keys)
    with pytest.raises(Unavailable):
        checking.verify(KEYCLOAK.token(NOW_S, header={"kid": "k9"}), HERE, NOW_S)
    assert keys.asked == [issuers.ASKED_AGAIN_S]
    assert refusal(KEYCLOAK.token(NOW_S - 2 * HOUR_S, header={"kid": "k9"}), checking).details["cause"] == "expired"
    assert len(keys.asked) == 1
    checking.verify(KEYCLOAK.token(NOW_S), HERE, NOW_S)
    assert keys.asked[1:] == [issuers.CONFIRMED_S]


def test_a_withdrawn_key_also_invalidates_cached_tokens() -> None:
    """Nor for the streams that were opened with them."""
    checking, token = verifier(), KEYCLOAK.token(NOW_S)
    valid = checking.verify(token, HERE, NOW_S)
    assert checking.counts(valid, NOW_S)
    other = registered(KEYCLOAK, keys=read_key_set(json.dumps({"keys": [jwk(rsa_key("next"), "k2", "RS256")]})))
    checking.know((other,))
    assert refusal(token, checking).details["cause"] == "key"
    assert not checking.counts(valid, NOW_S)


@pytest.mark.slow
def test_a_token_is_refused_however_deep_its_claims_are_nested() -> None:
    """At some depths, a claim can be decoded but not converted to text."""
    checking = verifier()
    for depth in range(1, sys.getrecursionlimit()):
        claims = f'{{"iss":"{KEYCLOAK.issuer}","sub":"ann","iat":1,"exp":2,"azp":{"[" * depth}{"]" * depth}}}'
        refusal(jwt.PyJWS().encode(claims.encode(), "", "none"), checking)


def test_issuer_and_audience_name_the_authority() -> None:
    checking = verifier(
        registered(KEYCLOAK), registered(KEYCLOAK, "guests", audience="lobby"), registered(supabase(BASE), "fans")
    )
    for token, authority in (
        (KEYCLOAK.token(NOW_S), "acme"),
        (KEYCLOAK.token(NOW_S, aud=["account", "lobby"]), "guests"),
        (supabase(BASE).token(NOW_S), "fans"),
    ):
        assert checking.verify(token, HERE, NOW_S).principal.authority == authority
    own = TokenSigner(CLUSTER_KEY, "c1").create("alice@staff", 60, NOW_S)
    assert checking.verify(own, HERE, NOW_S).principal == Principal("alice", "staff")


def test_no_token_is_valid_for_more_than_a_year() -> None:
    token = KEYCLOAK.token(NOW_S, exp=NOW_S + 10 * issuers.VALID_S_MAX)
    assert verifier().verify(token, HERE, NOW_S).expires_s == NOW_S + issuers.VALID_S_MAX


def test_the_token_cache_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(issuers, "REMEMBERED_MAX", 2)
    issued = IssuerTokenVerifier(Keys())
    checking = TokenVerifier([], "c1", issued)
    checking.know((registered(KEYCLOAK),))
    tokens = [KEYCLOAK.token(NOW_S, sub=f"user{number}") for number in range(3)]
    for token in tokens:
        checking.verify(token, HERE, NOW_S)
    assert [issued.find_cached(token, NOW_S) is not None for token in tokens] == [False, True, True]


@pytest.mark.parametrize(
    ("keys", "told"),
    [
        ("<html>", "invalid JWK Set"),
        ("[" * 100_000, "invalid JWK Set"),
        (b'{"keys":[{"kid":"\xff"}]}', "invalid JWK Set"),
        ({"keys": []}, "HS256"),
        ({"keys": [{"kty": "oct", "k": "c2VjcmV0", "kid": "1", "alg": "HS256"}]}, "HS256"),
        ({"keys": [jwk(rsa_key(), "1", "RSA-OAEP", use="enc")]}, "no key that can verify"),
        ({"keys": [jwk(rsa_key(), "1", "RS256", d="AQAB")]}, "private keys"),
    ],
)
def test_a_key_set_without_a_usable_key_says_why(keys: Any, told: str) -> None:
    with pytest.raises(InvalidRequest, match=told):
        read_key_set(keys if isinstance(keys, str | bytes) else json.dumps(keys))


def test_short_and_unsupported_keys_are_skipped_and_a_missing_algorithm_follows_the_key_type() -> None:
    short = jwk(rsa.generate_private_key(65_537, 1_024), "1", "RS256")
    long = jwk(rsa_key(), "2", "RS256")
    strange = [long | {"kid": "3", "alg": algorithm} for algorithm in ("none", "RSA-OAEP", ["RS256"])]
    del long["alg"]
    assert [(key.id, key.algorithm) for key in read_key_set(json.dumps({"keys": [short, long, *strange]}))] == [("2", "RS256")]


def test_an_issuer_is_polled_periodically_even_if_all_tokens_are_cached() -> None:
    """One that was signed with a stolen key may be the only one in use, for a year."""
    keys = Keys()
    checking, token = verifier(keys=keys), KEYCLOAK.token(NOW_S)
    checking.verify(token, HERE, NOW_S)
    checking.verify(token, HERE, NOW_S + 1)
    assert keys.asked == [issuers.CONFIRMED_S] * 2


def test_a_verified_token_counts_while_its_key_is_among_those_of_its_authority() -> None:
    checking = verifier()
    token = checking.verify(KEYCLOAK.token(NOW_S), HERE, NOW_S)
    keys = registered(KEYCLOAK).issuer.keys
    others = registered(supabase(BASE)).issuer.keys
    cases = [
        (registered(KEYCLOAK, keys=(*others, *keys)), True),
        (registered(KEYCLOAK, keys=others), False),
        (registered(KEYCLOAK, "renamed"), False),
    ]
    for authority, counts in cases:
        checking.know([authority])
        assert checking.counts(token, NOW_S) == counts
