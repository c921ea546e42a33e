"""The secrets that all nodes of a secure cluster share, and the folder in which a node keeps them.

The folder is `secrets/` in the data directory (mode 0700):

    cluster.json              what all nodes share; the same text that `moot secrets create` prints
    next-NUMBER-DIGEST.json   secrets that were made here to replace those, until the cluster has decided which ones do
    node.pem                  this node's own key, which never leaves the machine

Secrets that replace others know their predecessors: not the keys, but what it takes to recognise who still has them.

Invariant: these files are durable before the node uses what they contain. Nothing here is ever logged.
"""

from __future__ import annotations

import base64
import binascii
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

from cluster.durable_files import replace_file, sync_directory
from cluster.errors import ConfigurationInvalid, StorageDamaged
from cluster.security.certificates import Certificate, CertificateAuthority, certificate_fingerprint, key_pem
from cluster.text_files import text_of

FORMAT: Final = 1
GOSSIP_KEY_BYTES: Final = 32
FOLDER: Final = "secrets"
SHARED_FILE: Final = "cluster.json"
NODE_KEY_FILE: Final = "node.pem"
FORMER_MAX: Final = 32
"""A node that was away while secrets were replaced more often joins as a new one. TLS shows a certificate for each."""
CLIENTS_GO_ON_S: Final = 30 * 86_400
"""After this time clients need a new file."""


@dataclass(frozen=True, slots=True)
class Former:
    """What is left of secrets that were replaced.

    authority: its certificate (PEM). successor: the certificate of the next authority, signed by this one. token_key: checks
    the tokens that were signed then. clients_until_s: until when clients that know only these go on, Unix seconds.
    """

    authority: bytes
    successor: bytes
    token_key: Ed25519PublicKey
    clients_until_s: int


@dataclass(frozen=True, slots=True)
class Secrets:
    """What makes a node a member of a secure cluster. Whoever has it can act as any user and add nodes.

    authority: signs the certificates of nodes and gateways. gossip_key: seals gossip. token_key: signs the tokens of users.
    number: rises when secrets are replaced. former: the earlier ones, the newest first.
    """

    authority: CertificateAuthority = field(repr=False)
    gossip_key: bytes = field(repr=False)
    token_key: Ed25519PrivateKey = field(repr=False)
    number: int = 0
    former: tuple[Former, ...] = field(default=(), repr=False)

    @classmethod
    def create(cls) -> Secrets:
        """New secrets, for a new cluster."""
        return cls(CertificateAuthority.create(), os.urandom(GOSSIP_KEY_BYTES), Ed25519PrivateKey.generate())

    def successor(self, number: int, now_s: int, *, stolen: bool = False) -> Secrets:
        """New secrets that replace these. now_s: Unix seconds. stolen: somebody who does not belong knows the old ones, so
        clients do not go on with them.
        """
        new = Secrets.create()
        own = Former(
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
        """The certificate of a node, for all nodes, also those that have older secrets."""
        own = self.authority.sign_node(cluster_id, node, key)
        return replace(own, certificate=own.certificate + b"".join(each.successor for each in self.former))

    def sign_gateway(self, cluster_id: str, node: str, hosts: Iterable[str], now_s: float) -> Certificate:
        """A certificate for clients, also those that still go on with older files."""
        own, shown = self.authority.sign_gateway(cluster_id, node, hosts), b""
        for each in self.former:
            if each.clients_until_s <= now_s:
                break
            shown += each.successor
        return replace(own, certificate=own.certificate + shown)

    @property
    def replaced_stolen(self) -> bool:
        """Whether somebody who does not belong knows earlier ones."""
        return any(not each.clients_until_s for each in self.former)

    def token_keys(self) -> list[tuple[Ed25519PublicKey, float]]:
        """Whose tokens are taken, and until when (Unix seconds)."""
        return [(self.token_key.public_key(), math.inf), *((each.token_key, each.clients_until_s) for each in self.former)]

    def encode(self) -> str:
        """The text that `decode` reads."""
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
        """Read secrets. source: named in the error instead of the content. Raises ConfigurationInvalid."""
        try:
            values = json.loads(text_of(text) if isinstance(text, bytes) else text.lstrip("\ufeff"))
            if values["format"] != FORMAT:
                raise ConfigurationInvalid(
                    f"{source} has secrets of format {values['format']!r}, this release reads {FORMAT}",
                    field="secrets_file",
                )
            gossip_key = base64.b64decode(values["gossip_key"], validate=True)
            token_key = load_pem_private_key(values["token_key"].encode(), None)
            authority = CertificateAuthority.load(values["authority_certificate"].encode(), values["authority_key"].encode())
            number, former = int(values.get("number", 0)), tuple(map(_decode_former, values.get("former", ())))
            if len(gossip_key) != GOSSIP_KEY_BYTES or not isinstance(token_key, Ed25519PrivateKey):
                raise ValueError
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError, binascii.Error, UnsupportedAlgorithm):
            raise ConfigurationInvalid(
                f"{source} is not what `moot secrets create` prints", field="secrets_file"
            ) from None  # the cause could quote a secret
        return cls(authority, gossip_key, token_key, number, former)

    @property
    def fingerprint(self) -> str:
        """Tells secrets apart without showing them."""
        return sha256(self.encode().encode()).hexdigest()[:16]


def _encode_former(one: Former) -> dict[str, object]:
    return {
        "authority": one.authority.decode(),
        "successor": one.successor.decode(),
        "token_key": base64.b64encode(one.token_key.public_bytes(Encoding.Raw, PublicFormat.Raw)).decode(),
        "clients_until_s": one.clients_until_s,
    }


def _decode_former(values: dict[str, Any]) -> Former:
    """Raises ValueError, KeyError, TypeError or AttributeError."""
    authority, successor = values["authority"].encode(), values["successor"].encode()
    for certificate in (authority, successor):
        certificate_fingerprint(certificate)
    token_key = Ed25519PublicKey.from_public_bytes(base64.b64decode(values["token_key"], validate=True))
    return Former(authority, successor, token_key, int(values["clients_until_s"]))


def _next_file(number: int, fingerprint: str) -> str:
    return f"next-{number}-{fingerprint}.json"


class SecretsFolder:
    """The folder `secrets/` of a data directory."""

    def __init__(self, data_dir: Path) -> None:
        self.path = data_dir / FOLDER

    def load(self) -> Secrets | None:
        """The cluster's secrets; None if the node has none, as in a plain cluster. Raises StorageDamaged."""
        return self._read(SHARED_FILE)

    def store(self, secrets: Secrets) -> None:
        """Keep the cluster's secrets, durably."""
        self._write(SHARED_FILE, secrets.encode().encode())
        for each in self.path.glob("next-*.json"):
            if int(each.name.split("-")[1]) <= secrets.number:
                each.unlink(missing_ok=True)

    def load_next(self, number: int, fingerprint: str) -> Secrets | None:
        """What `store_next` kept, until these secrets or later ones were stored. Raises StorageDamaged."""
        return self._read(_next_file(number, fingerprint))

    def store_next(self, secrets: Secrets) -> None:
        """Keep secrets, durably, that the cluster may decide to use. Several may wait for that at once."""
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
        """This node's own key. It is made and stored on first use. Raises StorageDamaged."""
        path = self.path / NODE_KEY_FILE
        try:
            key = load_pem_private_key(path.read_bytes(), None)
            if not isinstance(key, ec.EllipticCurvePrivateKey):
                raise ValueError
        except FileNotFoundError:
            key = ec.generate_private_key(ec.SECP256R1())
            self._write(NODE_KEY_FILE, key_pem(key))
        except (ValueError, TypeError, UnsupportedAlgorithm):
            raise StorageDamaged(f"{path} is not the key of a node", path=str(path)) from None
        return key

    def _write(self, name: str, data: bytes) -> None:
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(self.path / name, data)
        sync_directory(self.path.parent)
