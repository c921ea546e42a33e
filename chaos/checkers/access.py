"""Checks that access changes persist.

At the end of a run, every node knows every acknowledged revocation. Issuer keys that an operator has set are not overwritten by
keys that a node fetched earlier.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.foundation.access import SigningKey

if TYPE_CHECKING:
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

    def revoked(self, user: str) -> None:
        """Record that the revocation of a user's tokens was acknowledged."""
        self._revoked.append(user)

    def given(self) -> None:
        """Record that the operator has set the issuer's keys to `GIVEN`."""
        self._given = True

    def finished(self) -> None:
        for node in self.world.running():
            access = node.core.metadata.current.access
            forgotten = [user for user in self._revoked if not access.revoked_until_s(user)]
            if forgotten:
                raise Violation("access", f"{node.name} accepts revoked tokens of {', '.join(forgotten)}")
            authority = access.authority(AUTHORITY)
            if self._given and (authority is None or authority.issuer is None or authority.issuer.keys != GIVEN):
                raise Violation("access", f"{node.name} does not have the issuer keys that the operator set for {AUTHORITY}")
