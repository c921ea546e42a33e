"""The secrets of a simulated machine, and what a node proves with them. Only the story `stolen-node` has them.

A text stands for all secrets of a cluster, and a digest of a name for the key of a node. So there is no TLS: a connection opens
if both ends believe what the other proves, and gossip is heard if both have the same secrets.
"""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import sha256

from cluster.access import Access, SecretsInForce
from cluster.security.certificates import Proof, node_uri

FIRST = "the first secrets"


def key_of(name: str) -> bytes:
    """The fingerprint of a node's own key."""
    return sha256(name.encode()).digest()


def fingerprint_of(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:16]


@dataclass(slots=True)
class SimulatedSecrets:
    """An `OwnSecrets`. It is on the disk of its node, and lasts when the process ends."""

    node: str
    number: int = 0
    text: str = FIRST
    authority: bytes = b""
    made: SimulatedSecrets | None = None

    def proof(self, cluster_id: str, judged_by: SimulatedSecrets) -> Proof:
        """What the node shows to another one."""
        return Proof(node_uri(cluster_id, self.node), key_of(self.node), self.text == judged_by.text)

    def believes(self, other: SimulatedSecrets, access: Access) -> bool:
        """Whether another node proves to be what it says, as in `cluster.transport.authentication`. access: what this node
        knows."""
        known = access.node(other.node)
        return other.proof("", self).counts(known.key if known is not None else b"")

    def take(self, text: str, wanted: SecretsInForce) -> None:
        if fingerprint_of(text) == wanted.fingerprint:
            self.number, self.text = wanted.number, text

    def take_own(self, wanted: SecretsInForce) -> None:
        if self.made is not None:
            self.take(self.made.text, wanted)

    def make_next(self, after: SecretsInForce, now_s: int, *, stolen: bool) -> SecretsInForce:
        number = after.number + 1
        self.made = SimulatedSecrets(self.node, number, f"secrets {number} of {self.node}")
        return SecretsInForce(number, fingerprint_of(self.made.text), self.node)
