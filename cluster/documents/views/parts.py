"""The interfaces of a view's computed members: `Source` and `Part`.

`field_visibility.py` implements them for fields, `tables.py` for tables, and `author_views.py` for view functions.

A source exists once per class and defines how a member is computed. A part is the member's current value for one viewer or
class of viewers. `advance` updates a part and returns the patch. Its cost is proportional to the writes and to the policies
that must run again.

Invariant: after `advance`, a part equals the result of `make`, and the patch transforms the old value into the new one. The
patch is a function of these two values (`state/patches/differences.py`), so it reveals nothing about intermediate positions.
The only exception is the edits of a Text, for a viewer who could see it throughout (`state/patches/trace.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

from cluster.documents.state.record_redaction import Policy
from cluster.documents.views.arguments import Arguments
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.views.evaluator import Evaluator
    from cluster.documents.views.interval import Interval

Patch = list[dict[str, Any]]
Reads = frozenset[str]
ABSENT: Final = object()


class Source(Protocol):
    """The definition of one computed member of a view. All documents of the same class share it.

    per_viewer: whether each viewer has a separate value.
    policies: the policies that partition viewers into groups that see the same data.
    """

    name: str
    per_viewer: bool
    policies: tuple[Policy, ...]

    def make(self, evaluator: Evaluator, who: Principal, arguments: Arguments) -> Part:
        """Compute the member for `who`. Raises ReadAborted."""
        ...


class Part(Protocol):
    """The current value of one computed member of a view, for one viewer or class of viewers."""

    @property
    def failed(self) -> str:
        """The id of the error that caused the member to be absent, or empty."""
        ...

    @property
    def present(self) -> bool:
        """Whether the view has the member."""
        ...

    def value(self, evaluator: Evaluator) -> Any:
        """The JSON form, or ABSENT. Only valid while the part is up to date."""
        ...

    def advance(self, evaluator: Evaluator, interval: Interval, who: Principal) -> tuple[Part, Patch]:
        """Return the part as `who` sees it after the interval, and the patch to it. Raises ReadAborted.

        This part must not be used afterwards.
        """
        ...

    def copy(self) -> Part:
        """A part that can be advanced independently."""
        ...


class AbortedPart:
    """A placeholder for a view member whose evaluation was aborted. The member is absent, and is recomputed on every change."""

    __slots__ = ("_arguments", "_name", "failed")

    present = False

    def __init__(self, name: str, arguments: Arguments, failed: str) -> None:
        self._name = name
        self._arguments = arguments
        self.failed = failed

    def value(self, evaluator: Evaluator) -> Any:
        """See Part."""
        return ABSENT

    def advance(self, evaluator: Evaluator, interval: Interval, who: Principal) -> tuple[Part, Patch]:
        """See Part."""
        now = evaluator.part(self._name, who, self._arguments)
        return now, [{"op": "add", "path": f"/{self._name}", "value": now.value(evaluator)}] if now.present else []

    def copy(self) -> AbortedPart:
        """See Part."""
        return self


def members(name: str, value: Any) -> dict[str, Any]:
    """A part's value as a member of the view: {name: value}, or empty when it is absent."""
    return {} if value is ABSENT else {name: value}
