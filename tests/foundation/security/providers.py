"""Fake identity providers whose key locations and token claims follow the real providers' documentation.

They sign with test keys and use addresses that the tests choose.
"""

from __future__ import annotations

import functools
import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

HOUR_S = 3_600


@functools.cache
def rsa_key(name: str = "") -> rsa.RSAPrivateKey:
    """name: different ones have different keys."""
    return rsa.generate_private_key(65_537, 2_048)


@functools.cache
def ec_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def jwk(key: Any, kid: str, algorithm: str, **more: str) -> dict[str, Any]:
    """A public key as providers publish it."""
    kind = ECAlgorithm if isinstance(key, ec.EllipticCurvePrivateKey) else RSAAlgorithm
    return {**json.loads(kind.to_jwk(key.public_key())), "kid": kid, "alg": algorithm, "use": "sig", **more}


@dataclass(frozen=True)
class Provider:
    """A fake identity provider.

    issuer, audience: the arguments for `moot authority add`.
    pages: the response for each path.
    claims: the claims of its tokens, without timestamps.
    agent: the user that its tokens identify.
    """

    issuer: str
    audience: str
    agent: str
    pages: dict[str, Any]
    claims: dict[str, Any]
    key: Any
    kid: str
    algorithm: str

    @property
    def key_set(self) -> Any:
        """What it publishes."""
        return next(page for page in self.pages.values() if "keys" in page)

    def token(self, now_s: int, *, key: Any = None, header: dict[str, Any] | None = None, **changed: Any) -> str:
        """A token as people get it, or one with other claims; None takes one away."""
        claims = {"iat": now_s, "exp": now_s + HOUR_S, **self.claims, **changed}
        claims = {name: value for name, value in claims.items() if value is not None}
        return jwt.encode(claims, key or self.key, self.algorithm, {"kid": self.kid, **(header or {})})


def firebase(base: str) -> Provider:
    """All projects share the keys, which are at another host."""
    issuer, keys = f"{base}/demo-project", "/service_accounts/v1/jwk/securetoken@system.gserviceaccount.com"
    uid = "Xk893u23H9SJ893aaaaaaaaaaaaa"
    return Provider(
        issuer,
        "demo-project",
        uid,
        {
            "/demo-project/.well-known/openid-configuration": {"issuer": issuer, "jwks_uri": base + keys},
            keys: {"keys": [jwk(rsa_key(), "f1", "RS256"), jwk(rsa_key("next"), "f2", "RS256")]},
        },
        {
            "iss": issuer,
            "aud": "demo-project",
            "auth_time": 1_700_000_000,
            "user_id": uid,
            "sub": uid,
            "email": "ann@example.org",
            "firebase": {"identities": {"email": ["ann@example.org"]}, "sign_in_provider": "password"},
        },
        rsa_key(),
        "f1",
        "RS256",
    )


def auth0(base: str) -> Provider:
    """The issuer ends with a slash, and a token with the scope `openid` has a second audience."""
    return Provider(
        f"{base}/",
        "https://chat.example/api",
        "auth0|5f7c8ec7c33c6c004bbafe82",
        {
            "/.well-known/openid-configuration": {"issuer": f"{base}/", "jwks_uri": f"{base}/.well-known/jwks.json"},
            "/.well-known/jwks.json": {"keys": [jwk(rsa_key(), "a1", "RS256", x5t="a1", kty="RSA")]},
        },
        {
            "iss": f"{base}/",
            "sub": "auth0|5f7c8ec7c33c6c004bbafe82",
            "aud": ["https://chat.example/api", f"{base}/userinfo"],
            "azp": "my_client",
            "scope": "openid profile email",
        },
        rsa_key(),
        "a1",
        "RS256",
    )


def keycloak(base: str) -> Provider:
    """The client has an audience mapper for `chat`. One of the keys is for encryption."""
    issuer, certs = f"{base}/realms/shop", "/realms/shop/protocol/openid-connect/certs"
    encrypts = jwk(rsa_key("next"), "k0", "RSA-OAEP", use="enc")
    return Provider(
        issuer,
        "chat",
        "36fa0f91-f94d-4a0c-afed-6b7d952e47da",
        {
            "/realms/shop/.well-known/openid-configuration": {"issuer": issuer, "jwks_uri": base + certs},
            certs: {"keys": [encrypts, jwk(rsa_key(), "k1", "RS256")]},
        },
        {
            "iss": issuer,
            "aud": ["chat", "account"],
            "sub": "36fa0f91-f94d-4a0c-afed-6b7d952e47da",
            "typ": "Bearer",
            "azp": "shop-web",
            "realm_access": {"roles": ["default-roles-shop"]},
            "preferred_username": "ann",
        },
        rsa_key(),
        "k1",
        "RS256",
    )


def supabase(base: str) -> Provider:
    """Older ones do not say where their keys are. They are where those of others are too."""
    issuer = f"{base}/auth/v1"
    return Provider(
        issuer,
        "authenticated",
        "8b8b0a2c-1d8c-4ef0-9a51-6f3a4bb1f1b7",
        {"/auth/v1/.well-known/jwks.json": {"keys": [jwk(ec_key(), "s1", "ES256")]}},
        {
            "iss": issuer,
            "aud": "authenticated",
            "sub": "8b8b0a2c-1d8c-4ef0-9a51-6f3a4bb1f1b7",
            "role": "authenticated",
            "aal": "aal1",
            "email": "ann@example.org",
            "is_anonymous": False,
        },
        ec_key(),
        "s1",
        "ES256",
    )


PROVIDERS: tuple[Callable[[str], Provider], ...] = (firebase, auth0, keycloak, supabase)
