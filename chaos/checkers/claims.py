"""Checks that only invited users with unexpired claims join a team, and that a member's token takes effect exactly once."""

from __future__ import annotations

import msgspec

from chaos.checkers.violation import Violation
from cluster.errors import PermissionDenied
from cluster.foundation.session.claims import Claims
from cluster.foundation.session.operations import Reply


class TeamModel:
    """The expected state of `chaos/documents/team.py`.

    members: the latest accepted claims of each member.
    """

    def __init__(self) -> None:
        self.invited: set[str] = set()
        self.members: dict[str, Claims] = {}
        self._runs = 0

    def check_reply(self, who: str, claims: Claims, reply: Reply, index_before: int, *, expired: bool) -> None:
        """Apply a user's claims. Raises Violation if the document's reply disagrees."""
        known = self.members.get(who)
        accepted = not expired and (known is not None or claims.email in self.invited)
        expected = "success" if accepted else PermissionDenied.reason
        if (reply.failure.reason if reply.failure else "success") != expected:
            raise Violation("claims", f"{claims} of {who} expected {expected}: {reply}")
        if not accepted:
            return

        if known is None or (claims != known and claims.issued_ms >= known.issued_ms):
            self._runs += 1
            self.invited.discard(claims.email)
            self.members[who] = claims
        elif reply.index != index_before:
            raise Violation("claims", f"{claims} of {who} were logged after {known}")

    def check_view(self, view: bytes) -> None:
        """Raise Violation unless the document's view agrees with the acknowledged calls."""
        expected = {"members": {who: claims.groups for who, claims in self.members.items()}, "runs": self._runs}
        if msgspec.json.decode(view) != expected:
            raise Violation("claims", f"the team is {view!r}, but {expected} was acknowledged")
