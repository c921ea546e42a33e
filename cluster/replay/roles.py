"""Other documents' policies in a replay (`cluster.documents.verdicts`).

A history has the verdicts of each command's sender, and none of a viewer. A past view therefore uses the verdicts that the
caller assumes, and fails closed without them.

Invariant: a result that may depend on a missing verdict says so.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import Instance
from cluster.documents.verdicts import Verdict, Verdicts
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Principal

__all__ = ["AssumedRoles"]


class TracedVerdicts(Verdicts):
    """The logged verdicts of one command, which record what its code reads.

    read: the verdict of each source that was read, or None if it was not logged.
    """

    def __init__(self, logged: Verdicts) -> None:
        super().__init__(logged)
        self.read: dict[str, Verdict | None] = {}

    def __getitem__(self, source: str) -> Verdict:
        self.read[source] = self.get(source)
        return super().__getitem__(source)

    @property
    def missed(self) -> set[str]:
        """The sources that were read but not logged."""
        return self.read.keys() - self.keys()


class _ViewerVerdicts(Verdicts):
    """A viewer's verdicts, which report each source that is read without one."""

    def __init__(self, known: Verdicts, report: Callable[[str], None]) -> None:
        super().__init__(known)
        self._report = report

    def __missing__(self, source: str) -> Verdict:
        self._report(source)
        raise KeyError(source)


class AssumedRoles:
    """The verdicts that a viewer is assumed to have had at every position, by the names of the roles in the class.

    unknown: the other roles that were read for the results so far. Whatever they guard was withheld.
    """

    def __init__(self, given: Mapping[str, bool] = NO_ENTRIES) -> None:
        self.given = dict(given)
        self.unknown: set[str] = set()

    def apply(self, instance: DocumentInstance, who: Principal) -> set[str]:
        """Give a viewer these verdicts in the document's current state, whose fields name the sources.

        Returns a set that collects the unknown roles that are read in this state.
        """
        missed: set[str] = set()
        roles = instance.remote_policies
        if roles is None:
            return missed
        named = roles.named(roles.uses.watch)

        def report(read: str) -> None:
            missed.update(name for name, source in named if source == read)
            self.unknown |= missed

        known: Verdicts = {source: self.given[name] for name, source in named if name in self.given}
        roles.set_verdicts(who, _ViewerVerdicts(known, report))
        return missed


def assume(instance: Instance, who: Principal, verdicts: Verdicts) -> None:
    """Replace a viewer's verdicts."""
    if (roles := instance.remote_policies) is not None:
        for source in {*roles.verdicts_of(who), *verdicts}:
            roles.set_verdict(who, source, verdicts.get(source))
