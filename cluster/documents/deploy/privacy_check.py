"""Detects visibility markers that would have no effect, and resolves the visibility of each record field.

The check fails closed. Instead of listing the invalid places for a marker, it requires every marker that a bundle creates to be
the value of a document or record field (see state/census.py).

A marker that fails to hide data is rejected in every format. The other findings come from heuristics, and reject only strict
code (`Stamp.is_strict`). Code of formats 1 to 3 must still load and replay, so its records apply the intended visibility only
in views (`RecordType.narrowed`), and `moot status` reports the findings.
"""

from __future__ import annotations

import ast
import dataclasses
import inspect
import linecache
import re
from collections.abc import Iterator
from typing import Any, Final, Generic

from cluster.documents.api.document import Document, field
from cluster.documents.api.policies import AllOf, Mistake, ambiguous_policy, resolve_policy
from cluster.documents.declaration.class_reader import is_constant
from cluster.documents.declaration.overrides import masked_field
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.importer import BundleModules, defined_in
from cluster.documents.source import parsed, walk
from cluster.documents.state import FieldOptions, Record, state_type
from cluster.documents.state.load_registry import LoadRegistry, taking_census
from cluster.documents.state.values.record import RecordType, record_type_of
from cluster.documents.stored_formats.rules import POLICY_RESOLUTION

_IGNORED: Final = (
    "privacy",
    "this visibility marker would be ignored",
    "write it as the value of a field of a Document or Record: `pin: int = field.private()`",
)
_MARKER: Final = re.compile(r"\.(public|private|visible)\b")


class PrivacyCheck:
    """A check that every visibility marker in a bundle, such as `field.private()`, takes effect.

    Create it after the modules have run and before the document class is read.
    """

    def __init__(self, modules: BundleModules, census: LoadRegistry, semantics: int) -> None:
        self._modules = modules
        self._census = census
        self._semantics = semantics
        self._misplaced: dict[Finding, FieldOptions] = {}

        self.doubts: dict[Finding, None] = {}
        """The findings of heuristics."""
        self.mistakes: list[Mistake] = []
        """For `Declaration.mistakes`."""
        self._markers = {id(marker.options) for marker in census.markers}
        self._placed: set[int] = set()
        """The IDs of markers that are class attributes. Each either declares a field or already has a finding."""

        records = [record for record in census.records if issubclass(record, Record)]
        defined = [kind for module in modules.modules.values() for kind in defined_in(module, object).values()]
        for kind in dict.fromkeys(base for each in (*defined, *records) for base in each.__mro__):
            if kind.__module__.startswith(modules.namespace):
                self._account_for(kind)
        for record_type in list(_types_of(records)):
            for name in record_type.fields:
                self._settle(record_type, name)

    def ignored_markers(self) -> list[Finding]:
        """Return the markers without effect. Call it after the class is read, because that evaluates string annotations."""
        files = self._modules.files
        unplaced = [marker for marker in self._census.markers if id(marker.options) not in self._placed]
        locations = {(files[marker.file], marker.line) for marker in unplaced if marker.file in files}
        for module in {marker.module for marker in unplaced if marker.file not in files}:
            locations |= self._annotations_in(module)
        if not locations:  # a marker that also declares a field, or that a function creates for an annotation
            locations = {
                self._location_in(owner) for value, owner in self._census.metadata if _visibility_of(value) is not None
            }
        if unplaced and not locations:
            locations = {(min(files.values()), 1)}
        return [*self._misplaced, *(Finding(*location, *_IGNORED) for location in locations)]

    def loses_hiding_marker(self) -> bool:
        """Whether one of the `ignored_markers` is meant to hide data, unlike `field.public`."""
        unplaced = [marker.options for marker in self._census.markers if id(marker.options) not in self._placed]
        meant = [*unplaced, *self._misplaced.values(), *(value for value, _ in self._census.metadata)]
        return any(_visibility_of(each) not in (None, "public") for each in meant)

    def sender_assignments(self) -> list[Finding]:
        """Find assignments to `ctx.sender`.

        In formats 1 to 3, record policies are then evaluated for the assigned principal.
        """
        kinds = _types_of([record for record in self._census.records if issubclass(record, Record)])
        if not any(callable(options.visibility) for kind in kinds for options in kind.options.values()):
            return []
        reason = "the answer is redacted for the principal that is assigned to ctx.sender"
        return [
            Finding(path, node.lineno, "privacy", reason, "deploy it again")
            for file, path in self._modules.files.items()
            for node in walk(parsed("".join(linecache.getlines(file)).encode()))
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node) == "ctx.sender"
        ]

    def _account_for(self, kind: type) -> None:
        """Check the markers that are attributes of a class."""
        if issubclass(kind, Record):
            declared = {name: options for name, (_, options, _) in kind._declared.items()}
            self._placed.update(map(id, declared.values()))
            fields = set(declared)
        else:
            annotations = inspect.get_annotations(kind) if _is_for_documents(kind) else {}
            fields = {name for name, annotation in annotations.items() if not is_constant(annotation, self._semantics)}
        for name, value in vars(kind).items():
            if isinstance(value, dataclasses.Field) and name in fields:
                value = value.default
            if isinstance(value, FieldOptions):
                self._placed.add(id(value))
                if name not in fields:
                    self._misplaced[Finding(*self._modules.place_of(kind, name), *_IGNORED)] = value

    def _settle(self, record_type: RecordType, name: str) -> None:
        """Resolve the visibility of a record field."""
        record = record_type.record
        options = record_type.options[name]
        meant = [(options.visibility, record._declared[name][2]), *self._dropped_visibility(record, name)]
        if self._semantics < POLICY_RESOLUTION:
            meant += self._annotated_visibilities(record, name)

        if name in record_type.masked and options.visibility != "private":
            masked = masked_field(record_type.masked[name], name)
            self._report(*masked.where, "privacy", masked.reason, masked.replacement)

        policies = []
        for visibility, owner in meant:
            if inspect.isfunction(visibility):
                policy, problem = resolve_policy(record, visibility, self._semantics, owner)
                policies.append(policy)
                if problem is not None and not problem.refuses:
                    self.mistakes.append(ambiguous_policy(problem))
                if problem is not None and problem.refuses:
                    self._report(*problem.where, "policy", problem.reason, problem.replacement)
                elif isinstance(policy, AllOf) and self._semantics < POLICY_RESOLUTION:
                    reason = f"answers show {record.__name__}.{name} without checking the override of {visibility.__name__}"
                    self._report(record, visibility.__name__, "policy", reason, "deploy it again")

        if any(visibility == "private" for visibility, _ in meant):
            settled: Any = "private"
        elif policies:
            settled = policies[0] if len(policies) == 1 else _all_of(policies)
        else:
            return

        if self._semantics >= POLICY_RESOLUTION:
            record_type.options[name] = dataclasses.replace(options, visibility=settled)
        elif settled != options.visibility:
            record_type.narrowed[name] = settled

    def _dropped_visibility(self, record: type[Record], name: str) -> list[tuple[Any, type]]:
        """Return (visibility, base class) if the record dropped a field's inherited visibility without a marker of its own."""
        bases = [kind for kind in record.__mro__ if issubclass(kind, Record) and name in kind._declared]
        own = [(kind._declared[name][1], kind) for kind in bases if kind._declared[name][2] is kind]
        marked, base = next(((options, kind) for options, kind in own if id(options) in self._markers), (None, record))
        if marked is None or marked.visibility == "public":
            return []

        policy = marked.visibility
        spelling = f"visible({policy.__qualname__}, ...)" if inspect.isfunction(policy) else "private(...)"
        instead = f"write `{name}: TYPE = field.{spelling}`, or field.public(...) to show it"
        if marked is not record._declared[name][1]:
            self._report(record, name, "privacy", f"{base.__name__} hides {name}, but {record.__name__} would show it", instead)
            return [(marked.visibility, base)]

        is_plain = name in vars(record) and not hasattr(type(vars(record)[name]), "__get__")
        if base is not record and is_plain and self._semantics >= POLICY_RESOLUTION:
            self._report(record, name, "privacy", f"{name} has no type, so it does not change the hidden field", instead)
        return []

    def _annotated_visibilities(self, record: type[Record], name: str) -> list[tuple[Any, type]]:
        """Return the visibilities of the markers in a field's annotation, each with the class that has the annotation."""
        if not self._census.metadata:
            return []
        annotation, _, owner = record._declared[name]
        with taking_census() as census:
            state_type(annotation, owner=owner)
        return [(_visibility_of(value), owner) for value, _ in census.metadata]

    def _report(self, kind: type, member: str, code: str, reason: str, replacement: str) -> None:
        self.doubts[Finding(*self._modules.place_of(kind, member), code, reason, replacement)] = None

    def _annotations_in(self, module: str) -> set[tuple[str, int]]:
        """Return the locations of the annotations in a module that contain a marker."""
        path = self._modules.paths.get(module.partition(".")[2])
        file = next((file for file, each in self._modules.files.items() if each == path), None)
        if path is None or file is None:
            return set()
        nodes = walk(parsed("".join(linecache.getlines(file)).encode()))
        annotations = [getattr(node, "annotation", None) or getattr(node, "returns", None) for node in nodes]
        return {(path, each.lineno) for each in annotations if each is not None and _MARKER.search(ast.unparse(each))}

    def _location_in(self, owner: type) -> tuple[str, int]:
        """Return the location of a class's first `Annotated` field, or else of the class."""
        annotations = inspect.get_annotations(owner)
        return self._modules.place_of(owner, next((name for name in annotations if "Annotated" in str(annotations[name])), ""))


def _types_of(records: list[type[Record]]) -> Iterator[RecordType]:
    """Yield the types of the valid records. Code that uses an invalid record is rejected elsewhere."""
    for record in records:
        try:
            yield record_type_of(record)
        except (TypeError, ValueError):
            continue


def _all_of(policies: list[Any]) -> AllOf:
    flat: list[Any] = []
    for each in policies:
        if isinstance(each, AllOf):
            flat += each.policies
        else:
            flat.append(each)
    return AllOf(tuple(flat))


def _visibility_of(value: object) -> Any:
    """Return the visibility that a value in `Annotated` specifies, or None. The marker may be uncalled: `field.private`."""
    if isinstance(value, FieldOptions):
        return value.visibility
    if inspect.ismethod(value) and value.__self__ is field:
        return "public" if value.__name__ == "public" else "private"
    return None


def _is_for_documents(kind: type) -> bool:
    """Whether a class is a document, or a mixin that only documents use."""
    if issubclass(kind, Document):
        return True
    bundle = kind.__module__.partition(".")[0]
    bases = [base for base in kind.__mro__ if base not in (object, Generic)]
    if not bases or dataclasses.is_dataclass(kind) or any(base.__module__.partition(".")[0] != bundle for base in bases):
        return False
    return all(map(_is_for_documents, type.__subclasses__(kind)))
