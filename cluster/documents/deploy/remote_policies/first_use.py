"""Rejects a gate that may admit because its links are empty while a first use creates the document.

With `on_missing="create"`, every document begins that way. The gate must therefore test `.present`, or evidently fail closed:
each use of a link, also through a variable or a method, must be a condition that counts for the principal.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterator

from cluster.documents.api.policies import Mistake
from cluster.documents.declaration.compatibility import names_in
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.declaration.link_uses import links_empty_at_gate
from cluster.documents.deploy.ineffective.inference import Definitions
from cluster.documents.deploy.remote_policies.negated_links import deciding_tests, false_if_empty
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.source import parameters_of, walk


def links_at_creation(program: DocumentProgram) -> Iterator[Mistake]:
    """Yield a mistake for each link whose emptiness may open the gate of a Python class to a first use."""
    declaration = program.declaration
    for link in links_empty_at_gate(declaration):
        if not _LinkCheck(declaration, Definitions(program.sources), link.name).fails_closed(declaration.gate):
            reason = f"the gate may admit because {link.name} is empty, as links are while a first use creates the document"
            instead = 'test `.present` in the gate to decide who may create it, or remove on_missing="create"'
            yield Mistake((declaration.cls, link.name), "empty-link", reason, instead)


class _LinkCheck:
    """Examines how the methods of a class use one link."""

    def __init__(self, declaration: Declaration, definitions: Definitions, link: str) -> None:
        self._declaration = declaration
        self._definitions = definitions
        self._link = link
        self._verdicts: dict[object, bool] = {}

    def fails_closed(self, method: object) -> bool:
        """Whether a method evidently admits nobody without the link's value whom it would deny with some value."""
        if method not in self._verdicts:
            self._verdicts[method] = False  # for a method that calls itself
            match self._definitions.of(method):
                case (_, ast.FunctionDef() as function) if parameters_of(function):
                    self._verdicts[method] = self._only_admits_by(function)
        return self._verdicts[method]

    def _only_admits_by(self, function: ast.FunctionDef) -> bool:
        document = parameters_of(function)[0].arg
        nodes = walk(function)
        harmless: set[ast.AST] = {
            node.value for node in nodes if isinstance(node, ast.Attribute) and not self._may_read_link(node.attr)
        }
        for test in _admitting_tests(function):
            match test:
                case _ if ast.unparse(false_if_empty(test)) == f"{document}.{self._link}":
                    harmless.update(walk(test))
                case ast.Call(ast.Attribute(owner, name)) if self._is_safe_method(name):
                    harmless.add(owner)
        return all(node in harmless for node in nodes if isinstance(node, ast.Name) and node.id in (document, "super"))

    def _is_safe_method(self, name: str) -> bool:
        member = self._member(name)
        return inspect.isfunction(member) and self.fails_closed(member)

    def _may_read_link(self, name: str) -> bool:
        declaration = self._declaration
        if name in declaration.fields or any(link.name == name for link in declaration.links):
            return name == self._link
        member = self._member(name)
        if inspect.isfunction(member):
            return self._link in names_in([member], declaration.cls)
        return hasattr(type(member), "__get__")

    def _member(self, name: str) -> object:
        return inspect.getattr_static(self._declaration.cls, name, None)


def _admitting_tests(function: ast.FunctionDef) -> set[ast.expr]:
    """Return the expressions whose truth counts for the principal, with the values of variables that have no other use."""
    tests = {test for test, admits in deciding_tests(function) if admits}
    nodes = walk(function)
    read = [node for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)]
    with_other_uses = {node.id for node in read if node not in tests}
    for node in nodes:
        match node:
            case ast.Assign([ast.Name(name)], value) if name not in with_other_uses:
                tests.add(value)
    return tests
