"""Checks the messages that documents send to other spaces against the handlers there.

Spaces are deployed independently. The target rejects an incompatible message, and the sender learns only that it was not
delivered, so `moot space deploy --check` reports such messages.

The sender's bundle contains the class that it names, as in `ctx.send(Journal.note, ...)`. Handlers that are passed in a
variable are not detected.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from types import ModuleType
from typing import Any

from cluster.documents.api.document import Document
from cluster.documents.declaration.compatibility import texts_of_message, unreadable
from cluster.documents.deploy.checks.used_names import names_used, reachable_names
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.messages import Message, message_of
from cluster.documents.runtime import Program
from cluster.documents.source import walk
from cluster.errors import InvalidName


@dataclass(frozen=True, slots=True)
class BrokenMessage:
    """A message between spaces that the target's code would reject.

    space: the sending space.
    message: the target, as `space.handler`.
    """

    space: str
    message: str
    why: str


def may_send(bundle: bytes) -> bool:
    """Whether a bundle may send messages. This cheap test avoids compiling most bundles."""
    return b".send(" in bundle


def targets_of(space: str, program: Program) -> set[str]:
    """Return the spaces that this program's documents send messages to."""
    return {target for target, _, _ in _find_sends(space, program)}


def broken_messages(space: str, programs: Mapping[str, Program]) -> list[BrokenMessage]:
    """Return the messages from and to a space that would be rejected. `programs` has the code of each space."""
    found: dict[BrokenMessage, None] = {}
    for name, program in programs.items():
        for target, message, count in _find_sends(name, program):
            if space in (name, target) and (why := _misfit(name, target, message, count, programs.get(target))):
                found[BrokenMessage(name, f"{target}.{message.name}", why)] = None
    return list(found)


def _misfit(space: str, target: str, message: Message, count: int, program: Program | None) -> str:
    """Explain why a message with `count` arguments would be rejected. Returns "" if it is compatible."""
    if not isinstance(program, DocumentProgram):
        return f"space {target} is not deployed yet"
    channel = program.declaration.channels.get(message.name)
    if channel is None:
        return f"{target} has no message {message.name}"
    taken = {parameter.name: parameter for parameter in channel.parameters}
    for parameter in message.parameters[:count]:
        if parameter.name not in taken:
            return f"{target} has no parameter {parameter.name}"
        if why := unreadable(parameter.type, taken.pop(parameter.name).type, wire=True, texts=texts_of_message(space, target)):
            return f"{parameter.name}: {why}"
    return next((f"{target} requires {name}" for name, parameter in taken.items() if parameter.required), "")


def _find_sends(space: str, program: Program) -> Iterator[tuple[str, Message, int]]:
    """Yield (target space, message, argument count) for each `ctx.send` that names its handler directly."""
    if not isinstance(program, DocumentProgram):
        return
    cls = program.declaration.cls
    sources = program.sources
    own = {base.__name__ for base in cls.__mro__}
    others = {name for name, each in program.classes.items() if issubclass(each, Document)} - own
    used = reachable_names(names_used(tree for _, tree in sources), own, others)
    for module, tree in sources:
        for call in _calls(part for part in tree.body if getattr(part, "name", "") in used):
            with suppress(TypeError, ValueError, InvalidName):  # not a message, or one that fails at the sender
                message = message_of(_resolve_name(call.args[0], module))
                yield message.space_for(cls) or space, message, len(call.args) - 2


def _calls(parts: Iterable[ast.stmt]) -> Iterator[ast.Call]:
    """Yield every `ctx.send(handler, key, ...)` call with a statically known number of arguments."""
    for node in (node for part in parts for node in walk(part)):
        match node:
            case ast.Call(func=ast.Attribute(attr="send"), args=[_, _, *rest]):
                if not any(isinstance(each, ast.Starred) for each in rest):
                    yield node


def _resolve_name(node: ast.expr, module: ModuleType) -> Any:
    """Resolve a name such as `Journal.note` in a module. Returns None if it is known only at run time."""
    if isinstance(node, ast.Attribute):
        return getattr(_resolve_name(node.value, module), node.attr, None)
    return vars(module).get(node.id) if isinstance(node, ast.Name) else None
