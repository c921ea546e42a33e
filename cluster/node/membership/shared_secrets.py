"""The rules for distributing rotated secrets to running and returning nodes.

The system document records only which secrets are in force (`CurrentSecrets`). The node that generated them sends them to nodes
that introduce themselves, and those nodes pass them on.

Invariant: a node shares secrets only once its own metadata includes their rotation. A distrusted node is fenced by that same
change or an earlier one, so it never receives the new secrets.
"""

from __future__ import annotations

from typing import Protocol

from cluster.foundation.access import Access, CurrentSecrets


class SharedSecrets(Protocol):
    """One node's copy of the shared secrets of a secure cluster.

    number: their sequence number; see `CurrentSecrets`.
    text: their encoded form, which is sent to other nodes.
    authority: the fingerprint of the certificate authority.
    """

    @property
    def number(self) -> int: ...

    @property
    def text(self) -> str: ...

    @property
    def authority(self) -> bytes: ...

    def take(self, text: str, wanted: CurrentSecrets) -> None:
        """Store and use these secrets, if they match `wanted`."""

    def take_own(self, wanted: CurrentSecrets) -> None:
        """Store and use the secrets that this node generated itself, if they match `wanted`."""


def lacks_secrets(secrets: SharedSecrets | None, access: Access) -> bool:
    """Whether the cluster has rotated past a node's secrets. secrets: None in a plain cluster."""
    return secrets is not None and secrets.number < access.secrets.number


def may_give(secrets: SharedSecrets, access: Access) -> bool:
    """Whether a node may share its secrets. access: the access configuration in its metadata."""
    return secrets.number <= access.secrets.number
