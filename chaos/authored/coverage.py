"""Finds a test's coverage gaps: messages that never took effect, and `self.reached("label")` calls that never ran."""

from __future__ import annotations

import ast
import inspect
from textwrap import dedent
from typing import Any

from chaos.authored.code import versions_of
from cluster.chaos.declaration import Chaos, Declaration


class ChaosCoverage:
    """The coverage accumulated over the runs of a chaos test.

    messages: the channels and HTTP routes on which a message took effect.
    labels: the labels that the test reported with `reached()`.
    """

    def __init__(self) -> None:
        self.messages: set[str] = set()
        self.labels: set[str] = set()

    def missed(self, declaration: Declaration) -> list[str]:
        """Describe the messages and labels that no run covered. Returns an empty list if there are none."""
        declared = [version.program.declaration for version in versions_of(declaration)]
        messages = {name for each in declared for name in each.channels}
        messages |= {f"{route.method} {route.path}" for each in declared for route in each.routes.all}
        found = (
            ("messages that never took effect", messages - self.messages),
            ("never reached", labels_of(declaration.cls) - self.labels),
        )
        return [f"{what}: {', '.join(sorted(names))}" for what, names in found if names]


def labels_of(cls: type[Chaos[Any]]) -> set[str]:
    """Return the string literals that the source of a test class passes to `reached()`."""
    classes = [base for base in cls.__mro__ if issubclass(base, Chaos) and base is not Chaos]
    nodes = [node for base in classes for node in ast.walk(ast.parse(dedent(inspect.getsource(base))))]
    return {
        node.args[0].value
        for node in nodes
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "reached"
        if node.args and isinstance(node.args[0], ast.Constant) and isinstance(node.args[0].value, str)
    }
