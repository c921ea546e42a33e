"""Checks that a restore or fork revives no expired role, not even until its alarm fires, and forgets the accepted claims."""

from __future__ import annotations

from msgspec import Struct

from chaos.checkers.violation import Violation


class LeadsView(Struct):
    """The view of `chaos/documents/leads.py`.

    ended_at: the index of the command that last ended each user's role.
    """

    leads: dict[str, str]
    ended_at: dict[str, int]
    runs: int


def check_ended(who: str, view: LeadsView, index: int) -> None:
    """Raise Violation unless a role that had expired was already over in the state that the command at `index` wrote."""
    if who in view.leads or view.ended_at[who] > index:
        raise Violation("restored roles", f"the expired role of {who} was revived at index {index}: {view}")


def check_ran_again(who: str, before: LeadsView, after: LeadsView) -> None:
    """Raise Violation unless the handler ran for a token that the document had accepted only before the restore."""
    if after.runs != before.runs + 1:
        raise Violation("restored roles", f"the token of {who} was skipped after a restore: {before}, then {after}")
