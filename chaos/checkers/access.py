"""Checks that access changes persist.

At the end of a run, every node knows every acknowledged revocation. Issuer keys that an operator has set are not overwritten by
keys that a node fetched earlier. A process that has learned of either change never forgets it, even briefly.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.foundation.access import SigningKey
from cluster.ids import NodeId

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

AUTHORITY = "acme"
GIVEN = (SigningKey("given", "RS256", b"by an operator"),)
"""The keys that the operator sets for the issuer of `AUTHORITY`."""


class Access(Checker):
    """A checker that verifies that token revocations and issuer keys reach every node.

    The simulated operator notifies this checker of each revocation or key change that the cluster has acknowledged.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._revoked: list[str] = []
        self._given = False
        self._known: dict[NodeId, set[str]] = {}
        """The acknowledged changes that each node's current process has had."""

    def revoked(self, user: str) -> None:
        """Record that the revocation of a user's tokens was acknowledged."""
        self._revoked.append(user)

    def given(self) -> None:
        """Record that the operator has set the issuer's keys to `GIVEN`."""
        self._given = True

    def booted(self, node: SimulatedNode) -> None:
        self._known[node.name] = set()

    def turned(self, node: SimulatedNode) -> None:
        for change, is_known in self._changes(node):
            if is_known:
                self._known[node.name].add(change)
            elif change in self._known[node.name]:
                raise Violation("access", f"{node.name} has forgotten {change}")

    def finished(self) -> None:
        for node in self.world.running():
            for change, is_known in self._changes(node):
                if not is_known:
                    raise Violation("access", f"{node.name} does not know {change}")

    def _changes(self, node: SimulatedNode) -> Iterator[tuple[str, bool]]:
        """Each acknowledged change, and whether it is in effect on a node."""
        access = node.core.metadata.current.access
        for user in self._revoked:
            yield f"the revocation of the tokens of {user}", bool(access.revoked_until_s(user))
        if self._given:
            authority = access.authority(AUTHORITY)
            has_keys = authority is not None and authority.issuer is not None and authority.issuer.keys == GIVEN
            yield f"the issuer keys that the operator set for {AUTHORITY}", has_keys
