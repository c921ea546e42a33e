"""The reusable credential that admits routers to a secure cluster. `moot secrets router` prints one.

It is valid for as long as client credentials from the same secrets are: until the end of the grace period after a rotation.

Invariant: a router never holds a key with which it could act as a member, or sign a token that a member accepts.
"""

from __future__ import annotations

import hmac
import json
import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from cluster.errors import ConfigurationInvalid
from cluster.foundation.security.certificates import Certificate, CertificateIdentity
from cluster.foundation.security.secrets import Secrets
from cluster.foundation.text_files import cause_without_secrets, json_of

FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class RouterCredential:
    """The certificates and keys of a router.

    number: the number of the cluster secrets that issued the credential.
    authority: their CA certificate (PEM).
    peer, gateway: the certificates for the peer port and for clients.
    page_key: signs the tokens that routers issue to web pages. Only routers accept these tokens.
    """

    number: int
    authority: bytes
    peer: Certificate = field(repr=False)
    gateway: Certificate = field(repr=False)
    page_key: Ed25519PrivateKey = field(repr=False)

    @classmethod
    def issue(cls, secrets: Secrets, hosts: Iterable[str], now_s: float) -> RouterCredential:
        """Create a credential. hosts: the names and IP addresses at which clients reach the routers."""
        # The key is derived, so that routers with separately issued credentials accept each other's tokens.
        page_key = hmac.digest(secrets.token_key.private_bytes_raw(), b"moot router page key", "sha256")
        return cls(
            secrets.number,
            secrets.authority.certificate_pem,
            secrets.authority.sign_router(),
            secrets.sign_gateway("", "router", hosts, now_s),
            Ed25519PrivateKey.from_private_bytes(page_key),
        )

    def encode(self) -> str:
        """Serialize the credential in the format that `decode` reads."""
        values = {
            "format": FORMAT,
            "number": self.number,
            "authority_certificate": self.authority.decode(),
            "peer_certificate": self.peer.certificate.decode(),
            "peer_key": self.peer.key.decode(),
            "gateway_certificate": self.gateway.certificate.decode(),
            "gateway_key": self.gateway.key.decode(),
            "page_key": self.page_key.private_bytes_raw().hex(),
        }
        return json.dumps(values, indent=2) + "\n"

    @classmethod
    def decode(cls, data: bytes, source: str) -> RouterCredential:
        """Parse a credential. Raises ConfigurationInvalid, which names `source` and never quotes a key."""
        try:
            values = json_of(data)
            if values["format"] not in (FORMAT, str(FORMAT)):
                raise invalid_credential(source, f"this release supports only format {FORMAT}")
            return cls(
                int(values["number"]),
                values["authority_certificate"].encode(),
                Certificate(values["peer_certificate"].encode(), values["peer_key"].encode()),
                Certificate(values["gateway_certificate"].encode(), values["gateway_key"].encode()),
                Ed25519PrivateKey.from_private_bytes(bytes.fromhex(values["page_key"])),
            )
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            raise invalid_credential(source, cause_without_secrets(error)) from None


def invalid_credential(source: str, cause: str = "a certificate or key is damaged") -> ConfigurationInvalid:
    """Return the error for a file that does not contain a usable credential."""
    return ConfigurationInvalid(
        f"{source} is not a valid router credential (see `moot secrets router`): {cause}", field="router_credential"
    )


def valid_until_s(secrets: Secrets, shown: CertificateIdentity) -> float:
    """Return the Unix time until which a certificate admits a router, or 0 if it does not."""
    if shown.is_router_of(secrets.authority.certificate_pem):
        return math.inf
    return next((each.clients_until_s for each in secrets.former if shown.is_router_of(each.authority)), 0)


def encode_token_keys(secrets: Secrets) -> str:
    """Serialize the public keys with which a router verifies the cluster's tokens."""
    keys = [(key.public_bytes_raw().hex(), None if until_s == math.inf else until_s) for key, until_s in secrets.token_keys()]
    return json.dumps({"number": secrets.number, "keys": keys})


def decode_token_keys(text: str) -> tuple[int, list[tuple[Ed25519PublicKey, float]]]:
    """Return the number of the secrets and their `Secrets.token_keys`, as sent by an authenticated member."""
    values = json.loads(text)
    return values["number"], [
        (Ed25519PublicKey.from_public_bytes(bytes.fromhex(key)), math.inf if until_s is None else until_s)
        for key, until_s in values["keys"]
    ]
