"""Simulated cluster secrets and node authentication. Only the `stolen-node` scenario uses them.

One string stands for all secrets of a cluster, and the hash of a node's name stands for its key. There is no TLS: a connection
opens if both ends accept each other's credentials, and gossip is accepted if both have the same secrets.
"""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import sha256

from cluster.foundation.access import Access, CurrentSecrets
from cluster.foundation.security.certificates import CertificateIdentity, node_uri

FIRST = "the first secrets"


def key_of(name: str) -> bytes:
    """The fingerprint of a node's own key."""
    return sha256(name.encode()).digest()


def fingerprint_of(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:16]


@dataclass(slots=True)
class SimulatedSecrets:
    """A simulated node's copy of the cluster secrets. It implements `RotatableSecrets` and survives process restarts."""

    node: str
    number: int = 0
    text: str = FIRST
    authority: bytes = b""
    made: SimulatedSecrets | None = None

    def proof(self, cluster_id: str, judged_by: SimulatedSecrets) -> CertificateIdentity:
        """The credentials that this node presents, as seen by the node with the secrets `judged_by`."""
        return CertificateIdentity(node_uri(cluster_id, self.node), key_of(self.node), self.text == judged_by.text)

    def believes(self, other: SimulatedSecrets, access: Access) -> bool:
        """Whether another node authenticates, as in `cluster.node.transport.authentication`.

        access: this node's access metadata.
        """
        known = access.node(other.node)
        return other.proof("", self).counts(known.key if known is not None else b"")

    def take(self, text: str, wanted: CurrentSecrets) -> None:
        if fingerprint_of(text) == wanted.fingerprint:
            self.number, self.text = wanted.number, text

    def take_own(self, wanted: CurrentSecrets) -> None:
        if self.made is not None:
            self.take(self.made.text, wanted)

    def make_next(self, after: CurrentSecrets, now_s: int, *, stolen: bool) -> CurrentSecrets:
        number = after.number + 1
        self.made = SimulatedSecrets(self.node, number, f"secrets {number} of {self.node}")
        return CurrentSecrets(number, fingerprint_of(self.made.text), self.node)
