"""The exception for a violated invariant."""

from __future__ import annotations


class Violation(Exception):
    """The error that a checker raises to fail a run when an invariant is violated.

    checker: the name of the invariant.
    what: a description of the violation.
    """

    def __init__(self, checker: str, what: str) -> None:
        super().__init__(f"{checker}: {what}")
        self.checker = checker
        self.what = what
