"""Rejects the classes of input whose constructor would not run when a client sends one of their values."""

from __future__ import annotations

import inspect
from collections.abc import Iterator

from cluster.documents.declaration.channels import Channel, View
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.state import StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.input_hooks import has_own_constructor
from cluster.documents.state.values.nested_types import inner_types, types_within
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.tuples import FixedTupleType


def skipped_constructors(program: DocumentProgram) -> Iterator[Finding]:
    """Yield a finding for each class of input with a constructor that cannot be called for a decoded value."""
    for kind in input_types(program):
        if isinstance(kind, RecordType) and has_own_constructor(kind) and not _takes_fields(kind):
            reason = f"clients send {kind.name}, but its __init__ does not take its fields by name, so it cannot check them"
            advice = "move the checks to __post_init__, and turn the constructor into a classmethod"
            yield Finding(*program.places(kind.record, "__init__"), "construct", reason, advice)
        elif isinstance(kind, FixedTupleType):
            for name in ("__init__", "__post_init__"):
                if inspect.isfunction(getattr(kind.of, name, None)):
                    reason = f"clients send {kind.name}, whose {name} would not be called for their values"
                    yield Finding(*program.places(kind.of, name), "construct", reason, "derive it from Record")


def input_types(program: DocumentProgram) -> list[StateType]:
    """Return the types that a class receives as input, including nested ones and the body types that its source names."""
    declaration = program.declaration
    takers: list[Channel | View] = [*declaration.channels.values(), *declaration.answers.values(), *declaration.views]
    if declaration.construct is not None:
        takers.append(declaration.construct)
    kinds = [one.type for taker in takers for one in taker.parameters] + program.body_types.all
    if declaration.presence is not None:
        kinds.append(declaration.presence.type)
    return types_within(kinds, _parts_and_keys)


def _parts_and_keys(kind: StateType) -> list[StateType]:
    return [kind.key, kind.value] if isinstance(kind, DictType) else inner_types(kind)


def _takes_fields(kind: RecordType) -> bool:
    try:
        inspect.signature(kind.record.__init__).bind(None, **kind.fields)
    except TypeError:
        return False
    return True
