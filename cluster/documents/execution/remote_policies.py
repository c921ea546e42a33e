"""`DocumentRemotePolicies`: a leader's access to the remote policies of one document (`cluster.documents.verdicts`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.documents.runtime import LinkUses
from cluster.documents.verdicts import Verdict, Verdicts
from cluster.documents.views.evaluator import Evaluator
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.execution.program import DocumentProgram


class DocumentRemotePolicies:
    """The sources of one document's remote policies, and its viewers' verdicts. Implements `runtime.RemotePolicies`."""

    __slots__ = ("_evaluator", "_remote_policies", "needs", "uses", "watched")

    def __init__(self, program: DocumentProgram, evaluator: Evaluator) -> None:
        self._remote_policies = program.declaration.remote_policies
        self._evaluator = evaluator
        self.uses: LinkUses = program.remote_policy_uses
        self.needs: LinkUses = program.remote_policy_needs
        self.watched: list[str] | None = None

    def sources(self, prefixes: frozenset[str]) -> list[str]:
        """See runtime.RemotePolicies."""
        named = (remote.source(self._evaluator.document) for remote in self._remote_policies if remote.prefix in prefixes)
        return sorted(set(named) - {""})

    def named(self, prefixes: frozenset[str]) -> list[tuple[str, str]]:
        """Like `sources`, with the name of each remote policy before its source. Used by offline tools."""
        document = self._evaluator.document
        sources = [(remote.name, remote.source(document)) for remote in self._remote_policies if remote.prefix in prefixes]
        return [(name, source) for name, source in sources if source]

    def verdicts_of(self, who: Principal) -> Verdicts:
        """See runtime.RemotePolicies."""
        return self._evaluator.caller_for(who).verdicts

    def set_verdict(self, who: Principal, source: str, verdict: Verdict | None) -> None:
        """See runtime.RemotePolicies."""
        verdicts = dict(self.verdicts_of(who))
        if verdicts.pop(source, None) == verdict:
            return
        if verdict is not None:
            verdicts[source] = verdict
        self._evaluator.set_verdicts(who, verdicts or None)

    def set_verdicts(self, who: Principal, verdicts: Verdicts) -> None:
        """Replace all of a viewer's verdicts with this very object, which may record what is read. Used by offline tools."""
        self._evaluator.set_verdicts(who, verdicts)
