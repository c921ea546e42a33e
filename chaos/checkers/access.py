"""Who was sent away stays away: in the end every node knows of every revocation that an operator was told to be decided, and
keys of an issuer that an operator has given are not replaced by those that a node had fetched before.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from chaos.sim.access_changes import AUTHORITY, GIVEN

if TYPE_CHECKING:
    from chaos.sim.world import World


class Access(Checker):
    """See the module. Operators tell it what they were answered."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._revoked: list[str] = []
        self._given = False

    def revoked(self, user: str) -> None:
        """The tokens of a user count no more."""
        self._revoked.append(user)

    def given(self) -> None:
        """The issuer has the keys GIVEN from now on."""
        self._given = True

    def finished(self) -> None:
        for node in self.world.running():
            access = node.core.metadata.current.access
            forgotten = [user for user in self._revoked if not access.revoked_until_s(user)]
            if forgotten:
                raise Violation("access", f"{node.name} takes tokens of {', '.join(forgotten)} that were revoked")
            authority = access.authority(AUTHORITY)
            if self._given and (authority is None or authority.issuer is None or authority.issuer.keys != GIVEN):
                raise Violation("access", f"{node.name} has not the keys that an operator has given for {AUTHORITY}")
