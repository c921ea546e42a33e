"""Generates docs/authoring/reference.md: the signature and docstring of every name that an author can import.

A test compares `page()` with the file, so every name stays documented.
"""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Callable, Iterator
from importlib import import_module
from typing import Any, Final

from cluster import replay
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
from cluster.documents.state.errors import Refused
from cluster.documents.state.fields import ABSENT
from cluster.documents.views.exports import EXPORT_BYTES_MAX

_NAMED: Final = re.compile(r"(?:\A|(?<=\n)|(?<=\. ))([a-z_]+(?:, [a-z_]+)*|[A-Z_]{3,}): ")
"""Matches the start of a parameter or attribute description in a docstring."""
GROUPS: Final[dict[str, tuple[str, ...]]] = {
    "Base classes": ("Document", "Record", "Event", "Refused", "Aggregate"),
    "Declarations": ("field", "on", "read", "anyone", "latest", "link", "links", "measure"),
    "Handler arguments": (
        "Command",
        "Context",
        "Cancelled",
        "Random",
        "Maybe",
        "Before",
        "Request",
        "Identity",
        "Principal",
        "InvalidName",
    ),
    "State": ("Table", "Text", "OrderedSet", "Tally", "Blob", "Presence", "StaleEdit"),
    "HTTP responses": ("Response", "BadRequest"),
}
_ALIASES: Final = {"Context": "Command"}
"""Alternative names, each with the name under which the page describes the class."""
_GUIDES: Final = {
    "Document.simulate": "testing.md",
    "Record": "state.md#fields-and-records",
    "Event": "presence.md#events",
    "Aggregate": "queries.md#aggregates",
    "field": "privacy.md",
    "on.adopt": "guests.md#keep-a-guests-data-after-a-login",
    "on.alarm": "time.md",
    "on.answer": "asking.md",
    "on.connect": "presence.md#connect-and-disconnect-handlers",
    "on.disconnect": "presence.md#connect-and-disconnect-handlers",
    "on.http": "web.md",
    "on.webhook": "webhooks.md",
    "on.link": "together.md#links",
    "on.upgrade": "versions.md#upgrade-hooks",
    "read.export": "together.md#links",
    "read.feed": "queries.md#who-may-follow-a-feed",
    "read.gate": "privacy.md",
    "read.http": "web.md",
    "read.listing": "privacy.md",
    "read.policy": "privacy.md#policies",
    "read.view": "privacy.md#views",
    "latest": "privacy.md#table-windows-and-pagination",
    "link": "together.md#links",
    "measure": "queries.md#aggregates",
    "measure.index": "queries.md#indexes",
    "Command.delete": "endings.md",
    "Command.after": "time.md",
    "Command.cron": "time.md#cron-schedules",
    "Command.ask": "asking.md",
    "Command.emit": "presence.md#events",
    "Command.send": "together.md#messages",
    "Command.start": "flows.md",
    "Cancelled": "flows.md",
    "Before": "versions.md#upgrade-hooks",
    "Request": "web.md",
    "Table": "state.md#tables",
    "Text": "text.md",
    "Tally": "state.md#tallies",
    "Blob": "state.md#files",
    "Presence": "presence.md#presence",
    "Response": "web.md",
}
"""The guide that explains a name or member."""
_WIDTH: Final = 160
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
_DECORATED: Final = frozenset(("F", "P", "Any", "Callable[[F], F]", "Declared", "DeclaredIndex | DeclaredScope"))
"""The types of decorated functions and of measures. They are omitted because they are uninformative."""
_SHORTER: Final = {
    "Callable[[Command, *Arguments], object]": "Callable",
    "Callable[Concatenate[Command, Maybe[Any], ...], object]": "Callable",
    "Callable[..., object]": "Callable",
    "Callable[[Command, *Arguments], Coroutine[Any, Any, object]]": "Flow",
    "Declared | None": "Measure | None",
    "Callable[..., bool]": "Policy",
}


PYTHON: Final = (
    "## Differences from CPython",
    "",
    "Handlers are ordinary Python. To verify this, Moot's tests run the same code in CPython and as a handler, and compare the",
    "results, exceptions and output. They cover 480 small functions and 24 programs, plus 200 idioms that use the containers",
    "and records of a document's state.",
    "",
    "Nondeterministic code is [rejected at deployment](refusals.md). Accepted code differs from CPython as follows:",
    "",
    "- When a handler returns, each mutable object [must be stored in only one place](state.md#aliasing) in the state.",
    "- When `copy.copy` or `dataclasses.replace` copies a record, it also copies the lists and dictionaries in that record.",
    "- `cached_property` and `functools.cache` keep their values only until the command ends.",
    "- Immutable objects that are equal, such as instances of a frozen dataclass, share the value of a `cached_property`.",
    "- Sets iterate in insertion order.",
    "- The default `repr` of an object omits the memory address: `<Game>`.",
    "- If Python itself raises an exception whose message differs between Python versions, `str(error)` is only the class",
    "  name. Exceptions that your code raises keep their message. So do those whose message is the same in all versions,",
    "  such as `KeyError`, `IndexError` and the `ValueError` from `int('x')`.",
    "- Integers are limited to `2**2048`, and decimals to 34 digits.",
    "- `sum` adds floats one by one, as Python 3.11 does. Later versions reduce rounding errors, so their sums can differ.",
    "- Powers and functions such as `exp` and `sin` return the float nearest to the exact result. CPython does not guarantee",
    "  this, so the last digit can differ.",
    "- Testing the truth of a function, method, iterator or coroutine, which is always true in CPython, fails the command with",
    "  a `TruthError` that code cannot catch. Call, consume or await the value, or write `is not None`.",
    "- `isalpha`, `upper` and similar methods follow Unicode 14, as Python 3.11 does.",
    "- `repr` does not escape characters that are newer than Unicode 3.2.",
    "- Whichever Python version a node runs, built-in types have the attributes that they have in Python 3.11, and",
    "  `fromisoformat` behaves as in Python 3.13.",
)


_SETTINGS: Final = Settings()
_LIMITS: Final = (
    (
        "steps",
        _SETTINGS.steps_max,
        "Steps per command or view. In Python, a statement, a call or a processed element costs about one step",
    ),
    ("depth", _SETTINGS.call_depth_max, "Depth of nested function calls"),
    ("state", _SETTINGS.state_bytes_max, "Approximate bytes of a document's state"),
    ("answer", _SETTINGS.answer_bytes_max, "Bytes of a handler's result"),
    ("alarms", _SETTINGS.alarms_max, "Pending alarms per document"),
    ("asks", _SETTINGS.asks_bytes_max, f"Total bytes of a document's open asks, plus {ASK_BYTES} bytes for each ask"),
    ("request", _SETTINGS.answer_bytes_max, "Bytes of a `ctx.ask` request"),
    ("read", READ_BYTES_MAX, "Approximate bytes of a field that [TypeScript](typescript.md#execution-limits) reads in full"),
    ("flows", FLOWS_MAX, "Waiting flows per document"),
    ("variables", VARIABLES_BYTES_MAX, "Bytes of a waiting flow's variables"),
    ("export", EXPORT_BYTES_MAX, "Bytes of an export that an [index](queries.md#indexes) uses"),
    ("links", KEYS_MAX, "Documents per `links` declaration"),
    ("connections", _SETTINGS.connections_max, "Open watches, if the class has `@on.connect` or `@on.disconnect`"),
    ("outbox", _SETTINGS.outbox_bytes_max, f"Total bytes of undelivered messages, plus {ITEM_BYTES} bytes for each message"),
    ("events", EVENTS_MAX, f"Events that one command emits. Their total size is limited to {EVENTS_BYTES_MAX // 1024} KiB"),
)


def _limits() -> Iterator[str]:
    yield from ("", "## Limits", "")
    yield "A command that exceeds a limit is rolled back and fails with `BUDGET_EXCEEDED`, which names the limit."
    yield "`moot space errors SPACE` shows the source line at which this happened, or only the handler's name for code"
    yield "that is not Python. Tests can override limits with `moot.simulate.Settings`:"
    yield "`Game.simulate(settings=Settings(steps_max=1_000))`."
    yield from ("", "| Limit | Maximum | Measures |", "|---|---|---|")
    yield from (f"| `{name}` | {most:,} | {what} |" for name, most, what in _LIMITS)
    message, printed = _SETTINGS.payload_bytes_max, PRINTED_CHARACTERS_MAX
    yield from ("", f"A message above {message:,} bytes is rejected with `TOO_LARGE`.")
    yield f"A command's printed output is truncated to {printed:,} characters."


def page() -> str:
    """Return the Markdown of docs/authoring/reference.md."""
    lines = [
        "# Document API reference",
        "",
        "This page describes every name that document code can import from `moot`, the differences from CPython, and the "
        "limits of a command. The linked guides have examples.",
        "",
        "- A signature such as `(self, ctx)` in the description of a decorator shows the parameters of the decorated method. "
        "`ctx` is the [context of the command](#command), `who` is the principal whose access is checked or whose view is "
        "computed, and `...` stands for parameters of your own.",
        "- A command's *seed* is a random value that is logged with the command, so that all replicas draw the same numbers.",
        "- A *connection* is one open watch of a document.",
        "- A *state type* is a [type that a field can have](state.md#types). Lists, dictionaries and sets in a document's "
        "state implement `MutableSequence`, `MutableMapping` and `MutableSet`, respectively.",
    ]
    for title, names in GROUPS.items():
        lines += ["", f"## {title}"]
        for name in names:
            if original := _ALIASES.get(name):
                lines += [
                    "",
                    f"### {name}",
                    "",
                    f"An alias of [`{original}`](#{original.lower()}). Both names refer to the same class.",
                ]
                continue
            lines += ["", f"### {name}", "", *_with_guide(name, AUTHOR_NAMES[name])]
            if members := list(_members(name)):
                lines += ["", "| Member | Description |", "|---|---|", *members]
    lines += ["", "## Standard library and built-ins", "", "A bundle can import its own modules and these names:", ""]
    lines += [
        f"- `{module}`: {', '.join(f'`{name}`' for name in names) or 'for annotations'}"
        for module, names in NAMES.items()
        if module not in ("moot", "cluster")
    ]
    lines += ["", f"The built-in names are {', '.join(f'`{name}`' for name in sorted(BUILTIN_NAMES) if name[0] != '_')}."]
    lines += ["", *PYTHON, *_limits(), *_replay_functions()]
    return "\n".join(map(_wrapped, lines)) + "\n"


def _replay_functions() -> Iterator[str]:
    """Yield the section on `moot.replay`, with the summary of each function and class that it exports."""
    yield from ("", "## Replay functions", "")
    yield "Tests and tools can use these to [inspect a history](tools.md#replay-functions). `help()` describes their arguments."
    yield from ("", "| Module | Name | Description |", "|---|---|---|")
    for path in replay.__all__:
        module = import_module(f"{replay.__name__}.{path}")
        for name in module.__all__:
            value = getattr(module, name)
            if inspect.isfunction(value) or inspect.isclass(value):
                yield f"| `moot.replay.{path}` | `{name}` | {cell(described(value)[:1])} |"


def _wrapped(line: str) -> str:
    """Wrap a line to the page's width, unless it is a table row."""
    if line.startswith("|"):
        return line
    indent = "  " if line.startswith("- ") else ""
    return textwrap.fill(line, _WIDTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)


def _with_guide(name: str, value: object) -> list[str]:
    """Convert a docstring to Markdown, with a link to the guide after its first paragraph."""
    lines = described(value)
    if inspect.isclass(value) and issubclass(value, Refused):
        del lines[:2]  # a refusal's first paragraph is its default message, which histories record, so it cannot be reworded
    if name in _GUIDES:
        lines[0] += f" ([Guide]({_GUIDES[name]}))"
    return lines


def cell(lines: list[str]) -> str:
    """Join the lines that `described` returns into one table cell."""
    return "<br>".join(line.removeprefix("- ") for line in lines if line).replace("|", "\\|")


def described(value: object) -> list[str]:
    """Convert a docstring to Markdown, with its parameters or attributes as a list."""
    text = inspect.getdoc(value)
    assert text, f"{value!r} has no docstring"
    lines: list[str] = []
    for paragraph in text.replace("\nRaises ", "\n\nRaises ").split("\n\n"):
        before, *named = _NAMED.split(paragraph)
        if before.strip():
            lines += [" ".join(before.split()), *([""] if named else [])]  # Markdown needs a blank line before a list
        lines += [
            f"- `{names.replace(', ', '`, `')}`: {' '.join(meaning.split())}"
            for names, meaning in zip(named[::2], named[1::2], strict=True)
        ]
        lines += [""]
    return lines[:-1]


def _members(name: str) -> Iterator[str]:
    """Yield a table row for each public member that the class defines. For `Command`, this includes `FlowCalls`."""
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
        text = cell(_with_guide(f"{name}.{member}", function))
        call = "" if isinstance(defined, property) else _signature(function)
        yield f"| `{receiver}.{member}{call}` | {text} |"


def _function(defined: object) -> Callable[..., Any] | None:
    if isinstance(defined, property):
        return defined.fget
    if isinstance(defined, staticmethod | classmethod):
        return defined.__func__
    return defined if inspect.isfunction(defined) else None


def _signature(function: Callable[..., Any]) -> str:
    """Format a signature for callers: without `self`, and without types that only help a type checker."""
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
    default = "..." if parameter.default is ABSENT else repr(parameter.default)
    return f"{parameter.name}{kind} = {default}" if kind else f"{parameter.name}={default}"


if __name__ == "__main__":
    print(page(), end="")
