"""What the computed members of a view have in common: `Source` and `Part`.

`field_visibility.py` has them for fields, `tables.py` for tables, and `author_views.py` for views of the author.

A source exists once for the class and says how a member is made. A part is the member as one viewer, or one class of viewers,
sees it now. `advance` brings a part up to date and gives the patch. It costs what was written, and the policies that have to
run again.

Invariant: after `advance` a part is what `make` would give, and its patch leads there from what was shown before. The
patch is a function of these two values (`state/differences.py`), so it has nothing of any position in between. The one
exception is the edits of a text, for a viewer who could see that text all the time (`state/trace.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

from cluster.documents.views.arguments import Arguments
from cluster.documents.views.record_redaction import Policy
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.views.evaluator import Evaluator
    from cluster.documents.views.interval import Interval

Patch = list[dict[str, Any]]
Reads = frozenset[str]
ABSENT: Final = object()


class Source(Protocol):
    """How one member of the view is made.

    per_viewer: whether each viewer has its own.
    policies: the policies that divide viewers into classes.
    """

    name: str
    per_viewer: bool
    policies: tuple[Policy, ...]

    def make(self, evaluator: Evaluator, who: Principal, arguments: Arguments) -> Part:
        """The member as `who` sees it now. Raises ReadAborted."""
        ...


class Part(Protocol):
    """One member of the view, as it is seen now."""

    @property
    def failed(self) -> str:
        """The id of the error because of which the member is absent; empty if there is none."""
        ...

    @property
    def present(self) -> bool:
        """Whether the view has the member."""
        ...

    def value(self, evaluator: Evaluator) -> Any:
        """The JSON form, or ABSENT. Only valid while the part is up to date."""
        ...

    def advance(self, evaluator: Evaluator, interval: Interval, who: Principal) -> tuple[Part, Patch]:
        """The part after the interval, as `who` sees it, and the patch that leads there. This part must not be used
        afterwards. Raises ReadAborted.
        """
        ...

    def copy(self) -> Part:
        """A part that can be advanced independently."""
        ...


class AbortedPart:
    """A member whose read was aborted. It is absent, and made anew at each change."""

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
