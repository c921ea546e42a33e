"""Checks the values and classes in a bundle's modules after they are executed. lint.py has already checked the source."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Iterator

from cluster.documents.api.document import is_policy
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.deploy.analysis import Analysis
from cluster.documents.deploy.checks.aliasing import stored_twice
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.checks.immutable_records import mark_unchanging
from cluster.documents.deploy.checks.mutable_globals import changeable
from cluster.documents.deploy.checks.subclasses import stored_subclasses
from cluster.documents.deploy.importer import BundleModules, defined_in
from cluster.documents.handlers.refusals import constructor_of
from cluster.documents.meter import METER
from cluster.documents.sandbox.author_types import PREFIX
from cluster.documents.sandbox.constants import is_sealed
from cluster.documents.state import Event, Record, Refused
from cluster.documents.state.record_redaction import redactor_of
from cluster.documents.state.values.annotations import cause_and_fix
from cluster.documents.state.values.record import record_type_of
from cluster.documents.stored_formats.rules import DECLARATION_CHECKS, REFUSAL_PAYLOADS


def unsuitable_in(modules: BundleModules, analysis: Analysis) -> list[Finding]:
    """Find mutable module-level values, and records that the state cannot store or views cannot redact."""
    findings = []
    for name, path in modules.paths.items():
        module = modules.modules[name]
        for held in changeable(module):
            reason = f"{held} is mutable and shared by all documents"
            instead = "use plain lists and dictionaries, a frozen dataclass, or a field"
            findings.append(Finding(path, modules.line_of(name, held), "module-mutable", reason, instead))
        for cls in defined_in(module, object).values():
            if issubclass(cls, Record):
                findings += _unsuitable_record(modules, cls)
            elif issubclass(cls, Refused):
                findings += _unsuitable_refusal(modules, cls)
    return [*findings, *_changed_constants(modules, analysis)]


def unstorable_in(modules: BundleModules, analysis: Analysis, declaration: Declaration) -> list[Finding]:
    """Find code that stores one object in two places, or a record in a field of its base class.

    Also marks the records that are never mutated, which may be stored in several places.
    """
    if analysis.uses is None:
        return []
    findings: list[Finding] = []
    fields = declaration.fields
    records = modules.classes(Record)
    mark_unchanging(analysis.uses, records, declaration.cls, fields)
    for kind in declaration.cls.__mro__:
        written = analysis.facts_of(kind)
        (path, _) = modules.place_of(kind, "")
        findings += stored_twice(path, written.stored_again, fields, records)
        findings += stored_subclasses(path, written.stored_new, fields, vars(sys.modules[kind.__module__]))
    return findings


def _changed_constants(modules: BundleModules, analysis: Analysis) -> Iterator[Finding]:
    """Find classes whose methods set attributes although all documents share one of their instances."""
    changed = analysis.uses.changed if analysis.uses is not None else {}
    for kind in modules.classes(object):
        method = next((base.__name__ for base in kind.__mro__ if base.__name__ in changed), "") if is_sealed(kind) else ""
        if method:
            names = ", ".join(sorted(changed[method]))
            reason = f"all documents share an instance of {kind.__name__}, but its methods set {names}"
            instead = "create the instance in a handler, or keep the mutable data in a field"
            yield Finding(*modules.place_of(kind, ""), "module-mutable", reason, instead)


def _unsuitable_refusal(modules: BundleModules, refusal: type[Refused]) -> list[Finding]:
    """Find refusal fields that the constructor does not take, and parameters that cannot be sent to the caller."""
    if METER.semantics < REFUSAL_PAYLOADS:
        return []

    constructor = constructor_of(refusal)
    if constructor is None:
        reason = f"the constructor of {refusal.__name__} does not take"
        instead = f"write @dataclass above class {refusal.__name__}"
        names = [name for name in inspect.get_annotations(refusal) if name not in vars(refusal)]
        return [Finding(*modules.place_of(refusal, name), "annotation", f"{reason} {name}", instead) for name in names]

    lost = [one.name for one in constructor.parameters if one.type is None and _is_authored_class(one.annotation)]
    if constructor.loose:
        lost.append(f"**{constructor.loose}")
    reason = f"{refusal.__name__} cannot serialize the parameter"
    instead = "pass the values as named parameters"
    location = modules.place_of(refusal, "__init__")
    return [Finding(*location, "annotation", f"{reason} {name}", instead) for name in lost]


def _is_authored_class(annotation: object) -> bool:
    return isinstance(annotation, type) and annotation.__module__.startswith(PREFIX)


def _unsuitable_record(modules: BundleModules, record: type[Record]) -> list[Finding]:
    """Check a record for unsupported types, invalid visibility policies, and a constructor that does not set the fields."""
    try:
        options = record_type_of(record).options
    except (TypeError, ValueError) as error:
        name = str(error).partition(":")[0].rpartition(".")[2]
        reason, instead = cause_and_fix(error)
        return [Finding(*modules.place_of(record, name), "annotation", f"field {reason}", instead)]

    findings = []
    constructor = vars(record).get("__init__")
    if METER.semantics >= DECLARATION_CHECKS and "__dataclass_fields__" in vars(record):
        reason, replacement = _needless_dataclass(record)
        findings.append(Finding(*modules.place_of(record, ""), "construct", reason, replacement))
    elif METER.semantics >= DECLARATION_CHECKS and constructor and "__init__" not in constructor.__code__.co_names:
        reason = f"the __init__ of {record.__name__} does not call super().__init__(), which sets the fields"
        location = modules.place_of(record, "__init__")
        findings.append(Finding(*location, "construct", reason, "call it with the fields, or write a __post_init__ instead"))

    for name, option in options.items():
        what = f"{record.__name__}.{name}"
        location = modules.place_of(record, name)
        policy = option.visibility
        if callable(policy) and (not is_policy(policy) or len(inspect.signature(policy).parameters) != 2):
            replacement = "write a @read.policy of the record that takes (self, who: Principal)"
            findings.append(Finding(*location, "policy", f"the visibility of {what} is not a valid policy", replacement))
        if option.window is not None or option.add is not None or option.key is not None or option.index:
            findings.append(
                Finding(*location, "annotation", f"{what} has an option that only document fields support", "remove it")
            )

    if issubclass(record, Event) and redactor_of(record_type_of(record)) is not None:
        reason = f"{record.__name__} has non-public fields, but recipients of an event receive all its fields"
        findings.append(
            Finding(*modules.place_of(record, ""), "event", reason, "restrict the recipients with emit(..., to=policy)")
        )
    return findings


def _needless_dataclass(record: type[Record]) -> tuple[str, str]:
    """Return (reason, fix) for a record that is also decorated with @dataclass."""
    options = record.__dataclass_params__  # type: ignore[attr-defined]
    name = record.__name__
    if options.frozen:
        return f"{name} is a Record, which cannot be frozen", "remove either @dataclass or the Record base class"
    if options.order:
        return f"{name} is a Record, which has no ordering", "remove @dataclass, and sort by a key or define __lt__"
    return f"{name} is a Record, which already provides the features of @dataclass", "remove @dataclass"
