"""Prints docs/authoring/python-client.md, the reference for everything that the Python client exports.

    python -m docs.generators.client > docs/authoring/python-client.md

The page is generated from signatures and docstrings, so new exports of `cluster.client` appear automatically. Methods whose
docstrings begin with "For the" are internal to the client and are omitted. A test compares the file with the output of this
module.
"""

from __future__ import annotations

import ast
import enum
import inspect
import re
import textwrap
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any, Final

from cluster import client
from cluster.errors import ClusterError
from docs.generators.authoring import cell, described

_FIRST: Final = ("connect", "Client", "Document", "Answer", "PendingAnswer", "Watch", "Change", "Asks", "Ask", "TextEditor")
"""The names that come first, in reading order. The rest follow alphabetically."""
_MADE: Final = ("Backoff", "Blob", "Settings")
"""Classes that applications instantiate. The client instantiates all others."""
_INTERNAL: Final = ("additions", "begin_adding", "issue_checked")
_SAME: Final = re.compile(r"See (\w+)\.(\w+)\.")
_HEAD: Final = """\
# Python client

This page describes everything that `moot.client` exports. [Clients](clients.md) shows how to use it.

A failed call raises an [error](../errors.md) from `moot.errors`, which reports whether the call changed any state. The client
retries an operation only when that is safe, so a message is never executed twice.

A *change* is one update that a watch delivers. Your code *consumes* a change when the watch's iterator returns it. A table's
*window* is the range of its rows that a viewer receives, such as the latest 50.
"""


def page() -> str:
    """Return docs/authoring/python-client.md as Markdown."""
    exported = {name: getattr(client, name) for name in client.__all__}
    first = [name for name in _FIRST if name in exported]
    lines = [_HEAD]
    for name in (*first, *(name for name in exported if name not in first and not _is_with_errors(exported[name]))):
        lines += section(name, exported[name])
    return "\n".join(lines).rstrip("\n") + "\n"


def section(name: str, value: Any) -> list[str]:
    """Return the lines that describe one exported function or class."""
    return [f"## {name}", "", *_called(name, value), *described(value), "", *_table(name, value)]


def _is_with_errors(value: Any) -> bool:
    """Whether the value is documented in docs/errors.md instead. That page omits the attributes of `Refusal`."""
    return inspect.isclass(value) and issubclass(value, ClusterError) and value is not client.Refusal


def _called(name: str, value: Any) -> list[str]:
    """Return the signature block of a function, or of a class that applications instantiate."""
    if not (inspect.isfunction(value) or name.islower() or name in _MADE):
        return []
    shown = inspect.signature(value)
    one_line = f"{name}{_signature(shown)}"
    parameters = ",\n    ".join(str(each) for each in _plain(shown).parameters.values())
    return ["```text", one_line if len(one_line) < 100 else f"{name}(\n    {parameters},\n)", "```", ""]


def _table(name: str, value: Any) -> list[str]:
    rows = list(_members(name, value)) if inspect.isclass(value) else []
    return ["| Member | Description |", "|---|---|", *rows, ""] if rows else []


def _members(name: str, value: type) -> Iterator[str]:
    """Yield a row for each public attribute and method of a class, including those of bases without their own section."""
    receiver = re.findall("[A-Z][a-z]+", name.removesuffix("WithArguments") or name)[-1].lower() if name[0].isupper() else name
    own = [kind for kind in reversed(value.__mro__) if kind is value or _is_hidden(kind)]
    for kind in own:
        yield from (f"| `{receiver}.{each}` | {text} |" for each, text in _attributes(kind) if each not in _INTERNAL)
    found = {member: defined for kind in own for member, defined in vars(kind).items() if member[0] != "_"}
    for member, defined in found.items():
        function = defined.fget if isinstance(defined, property) else getattr(defined, "__func__", defined)
        if not inspect.isfunction(function) or member in _INTERNAL:
            continue
        text = _description(function)
        if not text.startswith("For the "):
            call = "" if isinstance(defined, property) else _signature(inspect.signature(function), bound=True)
            shown = f"{_awaited(function)}{receiver}.{member}{call}".replace("|", "\\|")
            yield f"| `{shown}` | {text} |"


def _is_hidden(kind: type) -> bool:
    return kind.__module__.startswith(client.__name__) and kind.__name__ not in client.__all__


def _attributes(kind: type) -> Iterator[tuple[str, str]]:
    """Yield the attributes that the constructor assigns and documents with a docstring."""
    for function in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(kind)))):
        if isinstance(function, ast.FunctionDef) and function.name == "__init__":
            for statement, below in zip(function.body, function.body[1:], strict=False):
                match statement, below:
                    case ast.AnnAssign(target=ast.Attribute(attr=name)), ast.Expr(value=ast.Constant(value=str(text))):
                        yield name, " ".join(text.split())


def _description(function: Callable[..., Any]) -> str:
    """Return a docstring as a table cell, following a reference such as "See Client.read." """
    same = _SAME.fullmatch((inspect.getdoc(function) or "").partition("\n\n")[0])
    return _description(getattr(getattr(client, same[1]), same[2])) if same else cell(described(function))


def _awaited(function: Callable[..., Any]) -> str:
    if inspect.isasyncgenfunction(function):
        return "async for ... in "
    return "await " if inspect.iscoroutinefunction(function) else ""


class _Text(str):
    """A string that appears without quotes when a signature is formatted."""

    def __repr__(self) -> str:
        return str(self)


def _signature(signature: inspect.Signature, *, bound: bool = False) -> str:
    """Format the parameters as a caller writes them. With `bound`, omit the first one."""
    plain = _plain(signature)
    return str(plain.replace(parameters=list(plain.parameters.values())[bound:]))


def _plain(signature: inspect.Signature) -> inspect.Signature:
    """Return the signature with annotations as written in the source, omitting a return type of None."""
    parameters = [
        each.replace(
            annotation=_Text(each.annotation) if isinstance(each.annotation, str) else each.annotation,
            default=_Text(_written(each.default)) if each.default is not each.empty else each.empty,
        )
        for each in signature.parameters.values()
    ]
    result = signature.return_annotation
    returned = signature.empty if result in ("None", None, signature.empty) else _Text(result)
    return signature.replace(parameters=parameters, return_annotation=returned)


def _written(value: object) -> str:
    if isinstance(value, enum.Enum):
        return f"{type(value).__name__}.{value.name}"
    return repr(value).removeprefix("datetime.") if isinstance(value, timedelta) else repr(value)


if __name__ == "__main__":
    print(page(), end="")
