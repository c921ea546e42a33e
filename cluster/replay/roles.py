"""Other documents' policies in a replay (`cluster.documents.verdicts`).

A history has the verdicts of each command's sender, and none of a viewer. A past view therefore uses the verdicts that the
caller assumes, and fails closed without them.

Invariant: a result that may depend on a missing verdict says so.
"""

from __future__ import annotations

from collections.abc import Mapping

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import Instance
from cluster.documents.verdicts import Verdicts
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Principal

__all__ = ["AssumedRoles"]


class TracedVerdicts(dict[str, bool]):
    """The logged verdicts of one command, which record what its code reads.

    read: the verdict of each source that was read, or None if it was not logged.
    """

    def __init__(self, logged: Verdicts) -> None:
        super().__init__(logged)
        self.read: dict[str, bool | None] = {}

    def __getitem__(self, source: str) -> bool:
        self.read[source] = self.get(source)
        return super().__getitem__(source)

    @property
    def missed(self) -> set[str]:
        """The sources that were read but not logged."""
        return self.read.keys() - self.keys()


class AssumedRoles:
    """The verdicts that a viewer is assumed to have had at every position, by the names of the roles in the class.

    unknown: the other roles on which the results so far may depend. Whatever they guard was withheld.
    """

    def __init__(self, given: Mapping[str, bool] = NO_ENTRIES) -> None:
        self.given = dict(given)
        self.unknown: set[str] = set()

    def apply(self, instance: DocumentInstance, who: Principal, *, with_events: bool = False) -> None:
        """Give a viewer these verdicts in the document's current state, whose fields name the sources."""
        roles = instance.roles
        if roles is None:
            return
        named = roles.named(roles.uses.watch if with_events else roles.uses.view)
        assume(instance, who, {source: self.given[name] for name, source in named if name in self.given})
        known = roles.verdicts_of(who)
        self.unknown |= {name for name, source in named if source not in known}


def assume(instance: Instance, who: Principal, verdicts: Verdicts) -> None:
    """Replace a viewer's verdicts."""
    if (roles := instance.roles) is not None:
        for source in {*roles.verdicts_of(who), *verdicts}:
            roles.set_verdict(who, source, verdicts.get(source))


def unknown_at_gate(instance: DocumentInstance, who: Principal) -> list[str]:
    """Return the roles that the gate can read, and for which a viewer has no verdict."""
    roles = instance.roles
    if roles is None:
        return []
    return sorted({name for name, source in roles.named(roles.uses.gate) if source not in roles.verdicts_of(who)})
