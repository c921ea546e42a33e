"""`DocumentProjection`: the view of one class of viewers, updated incrementally with patches.

Patching a public field costs time proportional to the writes to it. All other members are computed; `sources_of` determines
how, once per document class.

Invariant: the patch that `advance` returns transforms the previous view into the current result of `full`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.documents.api.document import anyone
from cluster.documents.meter import paced
from cluster.documents.paced_values import drain_json
from cluster.documents.runtime import VIEW_BYTES_MAX
from cluster.documents.state import Changes, diff
from cluster.documents.state.record_redaction import redactor_of
from cluster.documents.state.values.table import TableType
from cluster.documents.views.arguments import NO_ARGUMENTS, Arguments
from cluster.documents.views.author_views import ViewSource
from cluster.documents.views.evaluator import Evaluator, errors
from cluster.documents.views.field_visibility import FieldSource
from cluster.documents.views.parts import Patch, Source, members
from cluster.documents.views.tables import TableSource
from cluster.foundation.payloads import Redacted
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.declaration.declaration import Declaration


def sources_of(declaration: Declaration) -> tuple[tuple[str, ...], tuple[Source, ...]]:
    """Return the names of the fields that a class shows unchanged, and a source for every computed member."""
    public: list[str] = []
    sources: list[Source] = []
    by_row = {guarded.name for guarded in declaration.guarded if guarded.by_row}

    for name, spec in declaration.fields.items():
        if spec.visibility == "private":
            continue
        policy = None if spec.visibility in ("public", anyone) else spec.visibility
        redactor = redactor_of(spec.type, viewing=True)
        if isinstance(spec.type, TableType) and (name in by_row or spec.window is not None or redactor is not None):
            guard, row = (None, policy) if name in by_row else (policy, None)
            sources.append(TableSource(name, spec.type, guard, row, spec.window, redactor))
        elif policy is not None or redactor is not None:
            sources.append(FieldSource(name, policy, redactor))
        else:
            public.append(name)

    sources += [ViewSource(view, redactor_of(view.type, viewing=True), declaration.guards) for view in declaration.views]
    return tuple(public), tuple(sources)


class DocumentProjection:
    """An incrementally updated view, shared by viewers with the same permissions. Implements `runtime.Projection`."""

    __slots__ = ("_arguments", "_evaluator", "_parts", "_revision", "_size_bound", "_who")

    def __init__(self, evaluator: Evaluator, who: Principal, arguments: Arguments = NO_ARGUMENTS) -> None:
        self._evaluator = evaluator
        self._who = who
        self._arguments = arguments
        self._revision = evaluator.revision
        self._parts = evaluator.parts(who, arguments) if evaluator.computed else {}
        self._size_bound = VIEW_BYTES_MAX
        """An upper bound on the view's size in bytes: its size when it was last encoded, plus all patches since."""

    def advance(self, changes: list[Changes], who: Principal | None = None, arguments: bytes | None = None) -> Redacted:
        """See runtime.Projection."""
        evaluator = self._evaluator
        parts = self._parts
        interval = evaluator.interval(changes)
        patch = evaluator.public_patch(interval)

        if parts:
            before = errors(parts)
            who = self._who = who or self._who
            self._revision = evaluator.revision
            for name, part in parts.items():
                parts[name], more = evaluator.advance(name, part, interval, who, self._arguments)
                patch += more
            if arguments is not None and arguments != self._arguments.canonical:
                patch += self._change_arguments(evaluator.arguments(arguments), who)
            if before or any(part.failed for part in parts.values()):
                patch += diff(before, errors(parts))
            self._keep_order(patch)

        is_empty = not patch
        encoded = drain_json(patch)
        if parts and not is_empty:
            self._size_bound += len(encoded)
            if self._size_bound > VIEW_BYTES_MAX:
                self.full()  # measures the view, and raises TooLarge
        return Redacted(encoded)

    def _keep_order(self, patch: Patch) -> None:
        """Attach the member order to the patch's last addition if the added members do not belong at the end of the view."""
        additions = [at for at, each in enumerate(paced(patch)) if each["op"] == "add" and each["path"].count("/") == 1]
        if additions:
            parts = self._parts
            names = [*self._evaluator.public_names(), *(name for name in parts if parts[name].present), *errors(parts)]
            if [f"/{name}" for name in names[-len(additions) :]] != [patch[at]["path"] for at in additions]:
                # copied, because other viewers may share the operation
                patch[additions[-1]] = patch[additions[-1]] | {"order": names}

    def _change_arguments(self, arguments: Arguments, who: Principal) -> Patch:
        """Switch to new arguments and recompute the affected members."""
        evaluator = self._evaluator
        parts = self._parts
        before = self._arguments
        self._arguments = arguments
        patch: Patch = []
        for name in sorted(before.given.keys() | arguments.given.keys()):
            if before.of(name) != arguments.of(name):
                old = parts[name]
                parts[name] = evaluator.part(name, who, arguments)
                shown = old.value(evaluator)
                now = parts[name].value(evaluator)
                patch += diff(members(name, shown), members(name, now))
        return patch

    def fork(self) -> DocumentProjection:
        """See runtime.Projection."""
        other = DocumentProjection.__new__(DocumentProjection)
        other._evaluator = self._evaluator
        other._who = self._who
        other._arguments = self._arguments
        other._revision = self._revision
        other._size_bound = self._size_bound
        other._parts = {name: part.copy() for name, part in self._parts.items()}
        return other

    def full(self) -> Redacted:
        """See runtime.Projection."""
        evaluator = self._evaluator
        current = self._revision == evaluator.revision
        view = evaluator.encode_view(self._parts if current else evaluator.parts(self._who, self._arguments))
        self._size_bound = len(view)
        return view
