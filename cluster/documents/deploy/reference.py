"""Makes docs/authoring/reference.md: every name that an author can import, with its parameters and its docstring.

A test compares `page()` with the file, so no name stays without an explanation.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from cluster.documents.deploy.allowed_modules import AUTHOR_NAMES, NAMES
from cluster.documents.handlers.context import Command
from cluster.documents.handlers.events import EVENTS_BYTES_MAX, EVENTS_MAX
from cluster.documents.handlers.flow_calls import FLOWS_MAX, VARIABLES_BYTES_MAX, FlowCalls
from cluster.documents.handlers.links import KEYS_MAX
from cluster.documents.handlers.open_asks import ASK_BYTES
from cluster.documents.handlers.outbox import ITEM_BYTES
from cluster.documents.meter import PRINTED_CHARACTERS_MAX
from cluster.documents.runtime import READ_BYTES_MAX, Settings
from cluster.documents.sandbox.author_builtins import BUILTIN_NAMES
from cluster.documents.state.fields import ABSENT

_NAMED: Final = re.compile(r"(?:\A|(?<=\n)|(?<=\. ))([a-z_]+(?:, [a-z_]+)*|[A-Z_]{3,}): ")
"""The beginning of what a docstring says about a parameter or an attribute."""
GROUPS: Final[dict[str, tuple[str, ...]]] = {
    "Classes that authors derive from": ("Document", "Record", "Event", "Refused", "Aggregate"),
    "Declarations": ("field", "on", "read", "anyone", "latest", "link", "links", "measure"),
    "What handlers are given": ("Command", "Cancelled", "Random", "Maybe", "Before", "Request", "Principal", "InvalidName"),
    "State": ("Table", "Text", "OrderedSet", "Tally", "Blob", "Presence", "StaleEdit"),
    "What HTTP handlers answer": ("Response", "BadRequest"),
}
_RECEIVERS: Final[dict[str, str]] = {
    "Command": "ctx",
    "Random": "ctx.random",
    "Maybe": "value",
    "Table": "table",
    "Text": "text",
    "OrderedSet": "set",
    "Tally": "tally",
    "Principal": "Principal",
    "Request": "request",
}
"""The text in front of a member's name. For other classes it is the name of the class."""
_DECORATED: Final = frozenset(("F", "P", "Any", "Callable[[F], F]", "Declared", "DeclaredIndex"))
"""Types of decorated functions and of measures. They tell a reader nothing and are left out."""
_SHORTER: Final = {
    "Callable[[Command, *Arguments], object]": "Callable",
    "Callable[Concatenate[Command, Maybe[Any], ...], object]": "Callable",
    "Callable[..., object]": "Callable",
    "Callable[[Command, *Arguments], Coroutine[Any, Any, object]]": "Flow",
    "Declared | None": "Measure | None",
    "Callable[..., bool]": "Policy",
}


PYTHON: Final = (
    "## Python in documents",
    "",
    "Handlers are ordinary Python: 480 small functions and 24 programs are run in CPython and as handlers, and must agree in",
    "their results, exceptions and printed text. So must 200 idioms on lists, dictionaries and records of the state.",
    "What cannot be the same on every node is [refused](refusals.md) when it is deployed. These few things are accepted and",
    "differ:",
    "",
    "- When a handler ends, each record, list and dictionary of the state has [one place](state.md#one-place).",
    "- `copy.copy` and `dataclasses.replace` copy the lists and dictionaries of a record too.",
    "- `cached_property` and `functools.cache` keep values until the command ends. Equal frozen values share a property.",
    "- Sets are in insertion order. CPython's order changes from process to process.",
    "- Objects, functions and generators without a text of their own are shown without their address: `<Game>`.",
    "- Errors that you raise keep their text. Those that Python raises have one if all its versions agree on it, like",
    "  `KeyError`, `IndexError` and `int('x')`; `str(error)` of others is the name of their class.",
    "- Whole numbers end at 2**2048, and decimals have 34 digits. `sum` adds floats one by one, as Python 3.11 does.",
    "- Powers, and functions such as `exp` and `sin`, are rounded correctly. CPython leaves that to the machine, and its last",
    "  digit is sometimes another one.",
    "- Letters that are newer than Unicode 3.2 are no letters for `isalpha`, `upper` and the like. `repr` shows them all.",
    "- Python's types have the attributes of Python 3.11, whichever version runs. `fromisoformat` follows Python 3.13.",
)


_SETTINGS: Final = Settings()
_LIMITS: Final = (
    ("steps", _SETTINGS.steps_max, "work of one command or view. A step of Python is about one statement, call or element"),
    ("depth", _SETTINGS.call_depth_max, "calls inside each other"),
    ("state", _SETTINGS.state_bytes_max, "bytes of a document, approximately"),
    ("answer", _SETTINGS.answer_bytes_max, "bytes of the result of a handler"),
    ("alarms", _SETTINGS.alarms_max, "alarms that are set"),
    ("asks", _SETTINGS.asks_bytes_max, f"bytes of open questions; each has {ASK_BYTES} more"),
    ("request", _SETTINGS.answer_bytes_max, "bytes of what `ctx.ask` sends"),
    ("read", READ_BYTES_MAX, "bytes of a field that [TypeScript](typescript.md#what-fits) reads at once, approximately"),
    ("flows", FLOWS_MAX, "flows that wait"),
    ("variables", VARIABLES_BYTES_MAX, "bytes of the variables that a flow keeps while it waits"),
    ("links", KEYS_MAX, "documents that one `links` names"),
    ("connections", _SETTINGS.connections_max, "connections, if the class has `@on.connect` or `@on.disconnect`"),
    ("outbox", _SETTINGS.outbox_bytes_max, f"bytes of messages on their way to other documents; each has {ITEM_BYTES} more"),
    ("events", EVENTS_MAX, f"events of one command, with {EVENTS_BYTES_MAX // 1024} KiB together"),
)


def _limits() -> Iterator[str]:
    yield from ("", "## Limits", "")
    yield "A command beyond one of these limits is rolled back, and answered with `BUDGET_EXCEEDED` and the name of the limit."
    yield "`moot space errors NAME` shows the line of Python, or the handler of another language."
    yield "Tests can try others: `Game.simulate(settings=Settings(steps_max=1_000))`,"
    yield "with `from moot.simulate import Settings`."
    yield from ("", "| limit | at most | what |", "|---|---|---|")
    yield from (f"| `{name}` | {most:,} | {what} |" for name, most, what in _LIMITS)
    message, printed = _SETTINGS.payload_bytes_max, PRINTED_CHARACTERS_MAX
    yield from ("", f"A message of more than {message:,} bytes is refused with `TOO_LARGE`.")
    yield f"Of what a command prints, the first {printed:,} characters are kept."


def page() -> str:
    """docs/authoring/reference.md, as Markdown."""
    lines = [
        "# Reference",
        "",
        "Everything that `from moot import ...` gives an author. Lists, dictionaries and sets of the state also have what "
        "`MutableSequence`, `MutableMapping` and `MutableSet` promise. Simulations are described in [testing.md](testing.md), "
        "clients in [clients.md](clients.md).",
    ]
    for title, names in GROUPS.items():
        lines += ["", f"## {title}"]
        for name in names:
            lines += ["", f"### {name}", "", *described(AUTHOR_NAMES[name])]
            members = list(_members(name))
            if members:
                lines += ["", "| | |", "|---|---|", *members]
    lines += ["", "## Other modules", "", "A bundle may import its own modules and, of Python's library, these names:", ""]
    lines += [
        f"- `{module}`: {', '.join(f'`{name}`' for name in names) or 'for annotations'}"
        for module, names in NAMES.items()
        if module not in ("moot", "cluster")
    ]
    lines += ["", f"Of Python's built-in names: {', '.join(f'`{name}`' for name in sorted(BUILTIN_NAMES) if name[0] != '_')}."]
    lines += ["", *PYTHON, *_limits()]
    return "\n".join(lines) + "\n"


def described(value: object) -> list[str]:
    """A docstring as Markdown, with a list of the parameters or attributes that it explains."""
    text = inspect.getdoc(value)
    assert text, f"{value!r} has no docstring"
    lines: list[str] = []
    for paragraph in text.replace("\nRaises ", "\n\nRaises ").split("\n\n"):
        before, *named = _NAMED.split(paragraph)
        lines += [" ".join(before.split())] if before.strip() else []
        lines += [
            f"- `{names.replace(', ', '`, `')}`: {' '.join(meaning.split())}"
            for names, meaning in zip(named[::2], named[1::2], strict=True)
        ]
        lines += [""]
    return lines[:-1]


def _members(name: str) -> Iterator[str]:
    """The rows of a table: one for each public member that the class itself defines, or that is a part of it."""
    value = AUTHOR_NAMES[name]
    kind = value if inspect.isclass(value) else type(value)
    if inspect.isfunction(value):
        return
    receiver = _RECEIVERS.get(name, name)
    parts = vars(FlowCalls) if kind is Command else {}
    for member, defined in sorted((parts | vars(kind)).items()):
        function = _function(defined)
        if member.startswith("_") or function is None:
            continue
        text = " ".join((function.__doc__ or "").split())
        assert text, f"{name}.{member} has no docstring"
        call = "" if isinstance(defined, property) else _signature(function)
        yield f"| `{receiver}.{member}{call}` | {text} |".replace("||", "\\|\\|")


def _function(defined: object) -> Callable[..., Any] | None:
    if isinstance(defined, property):
        return defined.fget
    if isinstance(defined, staticmethod | classmethod):
        return defined.__func__
    return defined if inspect.isfunction(defined) else None


def _signature(function: Callable[..., Any]) -> str:
    """Parameters as a caller writes them: without `self`, and without types that only help a type checker."""
    signature = inspect.signature(function)
    shown = []
    keyword_only = False
    for parameter in list(signature.parameters.values())[1:]:
        if parameter.kind is parameter.VAR_POSITIONAL or (parameter.kind is parameter.KEYWORD_ONLY and keyword_only):
            keyword_only = True
        elif parameter.kind is parameter.KEYWORD_ONLY:
            keyword_only = True
            shown.append("*")
        shown.append(_parameter(parameter))
    result = str(signature.return_annotation)
    returns = "" if result in _DECORATED else f" -> {result}"
    return f"({', '.join(shown)}){returns}".replace("|", "\\|")


def _parameter(parameter: inspect.Parameter) -> str:
    stars = "*" if parameter.kind is parameter.VAR_POSITIONAL else "**" if parameter.kind is parameter.VAR_KEYWORD else ""
    annotation = str(parameter.annotation)
    for long, short in _SHORTER.items():
        annotation = annotation.replace(long, short)
    kind = "" if annotation in _DECORATED or stars else f": {annotation}"
    if parameter.default is parameter.empty:
        return f"{stars}{parameter.name}{kind}"
    return f"{parameter.name}{kind} = {'...' if parameter.default is ABSENT else repr(parameter.default)}"


if __name__ == "__main__":
    print(page(), end="")
