"""Fields with restricted visibility: those protected by a policy, and those that contain records with hidden fields.

Hidden data is removed here, before a view or patch is encoded.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from cluster.documents.state import diff
from cluster.documents.state.record_redaction import Policy, Redactor
from cluster.documents.views.arguments import NO_ARGUMENTS, Arguments
from cluster.documents.views.parts import ABSENT, Patch, members
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.views.evaluator import Evaluator
    from cluster.documents.views.interval import Interval


class FieldSource:
    """The `Source` that computes the visible form of a field that has a policy or contains hidden record fields."""

    __slots__ = ("name", "per_viewer", "policies", "policy", "redactor")

    def __init__(self, name: str, policy: Policy | None, redactor: Redactor | None) -> None:
        self.name = name
        self.policy = policy
        self.redactor = redactor
        self.per_viewer = redactor is not None and redactor.per_viewer
        self.policies: tuple[Policy, ...] = () if policy is None else (policy,)

    def make(self, evaluator: Evaluator, who: Principal, arguments: Arguments) -> FieldPart:
        """See Source."""
        if not evaluator.is_set(self.name):
            return FieldPart(self, False, ABSENT)
        shown = self.policy is None or evaluator.allows(self.policy, who)
        value = (
            ABSENT
            if not shown or self.redactor is None
            else evaluator.redact_value(self.redactor, evaluator.raw(self.name), who)
        )
        return FieldPart(self, shown, value)


class FieldPart:
    """The current value of a restricted field, as one viewer or class of viewers sees it."""

    __slots__ = ("_kept", "_shown", "_source")

    failed = ""

    def __init__(self, source: FieldSource, shown: bool, kept: Any) -> None:
        self._source = source
        self._shown = shown
        self._kept = kept

    @property
    def present(self) -> bool:
        """See Part."""
        return self._shown

    def value(self, evaluator: Evaluator) -> Any:
        """See Part."""
        if not self._shown:
            return ABSENT
        return evaluator.field_json(self._source.name) if self._source.redactor is None else self._kept

    def advance(self, evaluator: Evaluator, interval: Interval, who: Principal) -> tuple[FieldPart, Patch]:
        """See Part."""
        source = self._source
        name = self._source.name
        written = name in interval.fields
        if not written and not evaluator.may_differ(source.policy, interval.fields):
            return self, []
        now = source.make(evaluator, who, NO_ARGUMENTS)
        if source.redactor is not None:
            return now, diff(members(name, self._kept), members(name, now._kept))
        if self._shown and now._shown:
            return now, interval.patch(name, edits=evaluator.was_admitted(interval, source.policy)) if written else []
        if not self._shown:
            return now, [{"op": "add", "path": f"/{name}", "value": now.value(evaluator)}] if now._shown else []
        return now, [{"op": "remove", "path": f"/{name}"}]

    def copy(self) -> FieldPart:
        """See Part."""
        return self
