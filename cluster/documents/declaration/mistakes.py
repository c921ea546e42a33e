"""`Mistake`: an error in a declaration that rejects only a new deployment, because stored code of any format may have it."""

from __future__ import annotations

from typing import NamedTuple

from cluster.documents.api.policies import Problem


class Mistake(NamedTuple):
    """A declaration that does not do what it appears to do.

    where: the class and the name of its member.
    code, reason, replacement: see `Finding`.
    """

    where: tuple[type, str]
    code: str
    reason: str
    replacement: str


def ambiguous_policy(problem: Problem) -> Mistake:
    """Return the mistake for a problem of `resolve_policy` that does not prevent loading."""
    return Mistake(problem.where, "ambiguous-policy", problem.reason, problem.replacement)
