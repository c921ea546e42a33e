"""The secrets that all nodes of a secure cluster share, and the directory in which a node stores them.

The directory is `secrets/` in the data directory (mode 0700):

    cluster.json              the shared secrets, in the format that `moot secrets create` prints
    next-NUMBER-DIGEST.json   replacement secrets generated on this node, kept until the cluster has chosen its next ones
    node.pem                  this node's private key, which never leaves the machine

After a rotation, the new secrets keep the public parts of their predecessors, to recognize parties that still use those.

Invariant: these files are durable before the node uses their contents. Secrets are never logged.
"""

from __future__ import annotations

import base64
import json
import math
import os
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key

from cluster.errors import ConfigurationInvalid, StorageDamaged
from cluster.foundation.durable_files import replace_file, sync_directory
from cluster.foundation.security.certificates import Certificate, CertificateAuthority, certificate_fingerprint, key_pem
from cluster.foundation.text_files import cause_without_secrets, json_of

FORMAT: Final = 1
GOSSIP_KEY_BYTES: Final = 32
FOLDER: Final = "secrets"
SHARED_FILE: Final = "cluster.json"
NODE_KEY_FILE: Final = "node.pem"
FORMER_MAX: Final = 32
"""The number of earlier secrets kept, each of which adds a certificate to the TLS chain. A node that misses more rotations must
join as a new node.
"""
CLIENTS_GO_ON_S: Final = 30 * 86_400
"""The grace period after a rotation, after which clients need new credentials."""


@dataclass(frozen=True, slots=True)
class RetiredSecrets:
    """The public parts of cluster secrets that a rotation has replaced.

    authority: the old CA certificate (PEM).
    successor: the certificate of the next CA, signed by the old one.
    token_key: the public key that verifies tokens signed with the old secrets.
    clients_until_s: when clients that have only the old credentials stop being accepted, in Unix seconds.
    """

    authority: bytes
    successor: bytes
    token_key: Ed25519PublicKey
    clients_until_s: int


@dataclass(frozen=True, slots=True)
class Secrets:
    """The secret keys that all nodes of a secure cluster share. Anyone who holds them can act as any user and add nodes.

    authority: the CA that signs node and gateway certificates.
    gossip_key: the key that encrypts gossip.
    token_key: the key that signs user tokens.
    number: increases with each rotation.
    former: the public parts of earlier secrets, newest first.
    """

    authority: CertificateAuthority = field(repr=False)
    gossip_key: bytes = field(repr=False)
    token_key: Ed25519PrivateKey = field(repr=False)
    number: int = 0
    former: tuple[RetiredSecrets, ...] = field(default=(), repr=False)

    @classmethod
    def create(cls) -> Secrets:
        """Generate the secrets for a new cluster."""
        return cls(CertificateAuthority.create(), os.urandom(GOSSIP_KEY_BYTES), Ed25519PrivateKey.generate())

    def successor(self, number: int, now_s: int, *, stolen: bool = False) -> Secrets:
        """Generate the secrets that replace these.

        now_s: the time in Unix seconds.
        stolen: whether the old secrets are compromised, in which case clients get no grace period.
        """
        new = Secrets.create()
        own = RetiredSecrets(
            self.authority.certificate_pem,
            self.authority.sign_successor(new.authority),
            self.token_key.public_key(),
            now_s + CLIENTS_GO_ON_S,
        )
        former = (own, *self.former)[:FORMER_MAX]
        if stolen:
            former = tuple(replace(each, clients_until_s=0) for each in former)
        return replace(new, number=number, former=former)

    def sign_node(self, cluster_id: str, node: str, key: ec.EllipticCurvePrivateKey) -> Certificate:
        """Issue a node certificate with a chain that nodes with older secrets can verify too."""
        own = self.authority.sign_node(cluster_id, node, key)
        return replace(own, certificate=own.certificate + b"".join(each.successor for each in self.former))

    def sign_gateway(self, cluster_id: str, node: str, hosts: Iterable[str], now_s: float) -> Certificate:
        """Issue a gateway certificate with a chain that clients in their grace period can verify too."""
        own = self.authority.sign_gateway(cluster_id, node, hosts)
        shown = b""
        for each in self.former:
            if each.clients_until_s <= now_s:
                break
            shown += each.successor
        return replace(own, certificate=own.certificate + shown)

    @property
    def replaced_stolen(self) -> bool:
        """Whether any earlier secrets were compromised."""
        return any(not each.clients_until_s for each in self.former)

    def token_keys(self) -> list[tuple[Ed25519PublicKey, float]]:
        """Return each key whose tokens are accepted, with the time until which they are (Unix seconds)."""
        return [(self.token_key.public_key(), math.inf), *((each.token_key, each.clients_until_s) for each in self.former)]

    def encode(self) -> str:
        """Serialize the secrets in the format that `decode` reads."""
        values: dict[str, object] = {
            "format": FORMAT,
            "authority_certificate": self.authority.certificate_pem.decode(),
            "authority_key": self.authority.key_pem().decode(),
            "gossip_key": base64.b64encode(self.gossip_key).decode(),
            "token_key": key_pem(self.token_key).decode(),
        }
        if self.number:
            values |= {"number": self.number, "former": [_encode_former(each) for each in self.former]}
        return json.dumps(values, indent=2) + "\n"

    @classmethod
    def decode(cls, text: str | bytes, source: str) -> Secrets:
        """Parse secrets. Raises ConfigurationInvalid, which names `source` and never quotes the secrets."""
        try:
            values = json_of(text)
            if values["format"] not in (FORMAT, str(FORMAT)):
                raise ConfigurationInvalid(
                    f"{source} has secrets of format {values['format']!r}, but this release supports only {FORMAT}",
                    field="secrets_file",
                )
            gossip_key = base64.b64decode(values["gossip_key"], validate=True)
            token_key = load_pem_private_key(values["token_key"].encode(), None)
            authority = CertificateAuthority.load(values["authority_certificate"].encode(), values["authority_key"].encode())
            number = int(values.get("number", 0))
            former = tuple(map(_decode_former, values.get("former", ())))
            if len(gossip_key) != GOSSIP_KEY_BYTES or not isinstance(token_key, Ed25519PrivateKey):
                raise ValueError
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError, UnsupportedAlgorithm) as error:
            raise ConfigurationInvalid(
                f"{source} is not a valid secrets file (see `moot secrets create`): {cause_without_secrets(error)}",
                field="secrets_file",
            ) from None  # the cause could quote a secret
        return cls(authority, gossip_key, token_key, number, former)

    @property
    def fingerprint(self) -> str:
        """A hash that identifies these secrets without revealing them."""
        return sha256(self.encode().encode()).hexdigest()[:16]


def _encode_former(one: RetiredSecrets) -> dict[str, object]:
    return {
        "authority": one.authority.decode(),
        "successor": one.successor.decode(),
        "token_key": base64.b64encode(one.token_key.public_bytes(Encoding.Raw, PublicFormat.Raw)).decode(),
        "clients_until_s": one.clients_until_s,
    }


def _decode_former(values: dict[str, Any]) -> RetiredSecrets:
    """Raises ValueError, KeyError, TypeError or AttributeError."""
    authority = values["authority"].encode()
    successor = values["successor"].encode()
    for certificate in (authority, successor):
        certificate_fingerprint(certificate)
    token_key = Ed25519PublicKey.from_public_bytes(base64.b64decode(values["token_key"], validate=True))
    return RetiredSecrets(authority, successor, token_key, int(values["clients_until_s"]))


def _next_file(number: int, fingerprint: str) -> str:
    return f"next-{number}-{fingerprint}.json"


class SecretsDirectory:
    """The `secrets/` directory, in which a node stores the cluster secrets and its own private key."""

    def __init__(self, data_dir: Path) -> None:
        self.path = data_dir / FOLDER

    def load(self) -> Secrets | None:
        """Return the cluster secrets, or None if the node has none, as in a plain cluster. Raises StorageDamaged."""
        return self._read(SHARED_FILE)

    def store(self, secrets: Secrets) -> None:
        """Store the cluster secrets durably, and delete the candidates that they supersede."""
        self._write(SHARED_FILE, secrets.encode().encode())
        for each in self.path.glob("next-*.json"):
            if int(each.name.split("-")[1]) <= secrets.number:
                each.unlink(missing_ok=True)

    def load_next(self, number: int, fingerprint: str) -> Secrets | None:
        """Return a candidate saved by `store_next`, unless `store` has superseded it. Raises StorageDamaged."""
        return self._read(_next_file(number, fingerprint))

    def store_next(self, secrets: Secrets) -> None:
        """Durably store a candidate for the cluster's next secrets. Several candidates may be pending concurrently."""
        self._write(_next_file(secrets.number, secrets.fingerprint), secrets.encode().encode())

    def _read(self, name: str) -> Secrets | None:
        path = self.path / name
        try:
            return Secrets.decode(path.read_bytes(), str(path))
        except FileNotFoundError:
            return None
        except ConfigurationInvalid as error:
            raise StorageDamaged(error.message, path=str(path)) from None

    def node_key(self) -> ec.EllipticCurvePrivateKey:
        """Return this node's private key, generating and storing it on first use. Raises StorageDamaged."""
        path = self.path / NODE_KEY_FILE
        try:
            key = load_pem_private_key(path.read_bytes(), None)
            if not isinstance(key, ec.EllipticCurvePrivateKey):
                raise ValueError
        except FileNotFoundError:
            key = ec.generate_private_key(ec.SECP256R1())
            self._write(NODE_KEY_FILE, key_pem(key))
        except (ValueError, TypeError, UnsupportedAlgorithm):
            raise StorageDamaged(f"{path} is not a valid node key", path=str(path)) from None
        return key

    def _write(self, name: str, data: bytes) -> None:
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(self.path / name, data)
        sync_directory(self.path.parent)
