"""Finds the document classes whose asks a worker function may receive, so that `moot worker` polls no other spaces.

The recipient of an ask is a run-time value, so only its request can rule a class out. Whatever the source leaves open counts as
a match, because an ask that no worker requests is never answered.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator

from cluster.documents.execution.program import DocumentProgram
from cluster.documents.state import Record
from cluster.documents.state.values.record import record_type_of
from cluster.workers.requests import RequestType


def may_ask(program: DocumentProgram, takes: RequestType | None = None) -> bool:
    """Whether a class may send a request of a type, or by default of any type."""
    return any(takes is None or sent is None or takes.may_accept(record_type_of(sent)) for sent in _requests(program))


def _requests(program: DocumentProgram) -> Iterator[type[Record] | None]:
    """Yield the request class of each ask in a class's code, or None if it is unknown."""
    declaration = program.declaration
    if not program.sources and declaration.answers:  # a WebAssembly module, which has no flows
        yield None
    for module, tree in program.sources:
        for statement in tree.body:
            if isinstance(statement, ast.ClassDef | ast.FunctionDef) and statement.name in declaration.foreign:
                continue
            for name in _request_names(statement):
                found = vars(module).get(name)
                yield found if isinstance(found, type) and issubclass(found, Record) else None


def _request_names(statement: ast.stmt) -> Iterator[str]:
    """Yield, for each use of an attribute `ask`, the name that its request is constructed with, or an empty string."""
    constructed = {}
    for node in ast.walk(statement):  # it visits a call before its function
        match node:
            case ast.Call(args=[_, ast.Call(func=ast.Name(id=name)), *_]):
                constructed[node.func] = name
            case ast.Attribute(attr="ask"):
                yield constructed.get(node, "")
