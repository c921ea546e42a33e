"""Prints docs/cli.md: every command of `moot` with its arguments and options.

    python -m docs.generators.commands > docs/cli.md

The page is generated from the same declarations as `--help`. A test compares the file with the output of this module.
Commands are typed as `Any` because Typer keeps the classes of Click private.
"""

from __future__ import annotations

import inspect
import re
from collections import Counter
from collections.abc import Iterator
from enum import Enum
from typing import Any, Final

from typer.main import get_command

from cluster.cli.app import COMMANDS, app
from cluster.cli.markdown import document, inline, table

SHARED_MIN: Final = 20
"""An option that this many commands declare identically is described only once."""
_HEAD: Final = """\
# CLI reference

This page lists every command of `moot` with its arguments and options. `make pages` generates it from the output of `--help`.

A command that Moot suggests can be pasted into a shell: keys are quoted, and it repeats the options with which you selected the
cluster. Replace words in capitals. The value of `--token-command` is shown as `COMMAND`, because it may contain a secret.
"""
_SHARED: Final = """\
## Common options

Many commands accept the following options. Each command lists the ones that it accepts.
Every command also accepts `--help`.
"""
_EXAMPLE: Final = "Example:"
_Row = tuple[str, str, str]


def page() -> str:
    """Return docs/cli.md as Markdown."""
    root: Any = get_command(app)
    commands = dict(_below("moot", root))
    uses = Counter(row for command in commands.values() for row in _rows(command, "option"))
    shared = [row for row, count in uses.items() if count >= SHARED_MIN]
    summaries = [(_link(f"moot {name}"), listed.panel, inline(listed.summary)) for name, listed in COMMANDS.items()]
    blocks = [_HEAD, table(("Command", "Category", "Description"), summaries)]
    blocks += ["## Global options and exit codes", "These options precede the command name."]
    blocks += [_table("option", _rows(root, "option")), inline(root.epilog), _SHARED, _table("option", shared)]
    described: dict[str, list[_Row]] = {}
    for path, command in commands.items():
        blocks += _introduction(path, command)
        blocks += _options(_rows(command, "option"), shared, described)
        described[path] = [row for row in _rows(command, "option") if row not in shared]
    return document(blocks)


def _below(path: str, group: Any) -> Iterator[tuple[str, Any]]:
    """Yield the visible commands and groups below a group, depth first, each with its full name."""
    for name, command in getattr(group, "commands", {}).items():
        defaults = (group.context_settings.get("default_map") or {}).get(name, {})
        for parameter in command.params:  # a group can override the defaults of its commands
            parameter.default = defaults.get(parameter.name, parameter.default)
        if not command.hidden:
            yield f"{path} {name}", command
            yield from _below(f"{path} {name}", command)


def _introduction(path: str, command: Any) -> Iterator[str]:
    yield f"{'#' * len(path.split())} {path}"
    summary, *details = inspect.cleandoc(command.help).split("\n\n")
    yield inline(summary)
    if not hasattr(command, "commands"):
        yield f"```text\n{' '.join([path, '[OPTIONS]', *map(_usage, _visible(command, 'argument'))])}\n```"
    for paragraph in details:
        if paragraph.startswith(_EXAMPLE):
            yield f"{_EXAMPLE}\n\n```shell\n{' '.join(paragraph.removeprefix(_EXAMPLE).split())}\n```"
        else:
            yield "\n".join(map(inline, re.split(r"\n(?=- )", paragraph)))  # list items keep their own lines
    yield _table("argument", _rows(command, "argument"))


def _options(options: list[_Row], shared: list[_Row], described: dict[str, list[_Row]]) -> Iterator[str]:
    """Describe the options of a command. described: the options of earlier commands, so that long lists appear once."""
    own = [row for row in options if row not in shared]
    for path, earlier in described.items():
        if len(repeated := [row for row in own if row in earlier]) >= SHARED_MIN:
            own = [row for row in own if row not in repeated]
            yield f"Options shared with {_link(path)}: {', '.join(row[0] for row in repeated)}."
    yield _table("option", own)
    if common := [row[0] for row in options if row in shared]:
        yield f"[Common options](#common-options): {', '.join(common)}."


def _visible(command: Any, kind: str) -> list[Any]:
    return [each for each in command.params if each.param_type_name == kind and not each.hidden]


def _rows(command: Any, kind: str) -> list[_Row]:
    return [(_name(each), _description(each), _default(each)) for each in _visible(command, kind)]


def _table(kind: str, rows: list[_Row]) -> str:
    return table((kind.capitalize(), "Description", "Default"), rows)


def _placeholder(parameter: Any) -> str:
    if parameter.metavar:
        return str(parameter.metavar)
    return str(parameter.name if parameter.param_type_name == "argument" else parameter.type.name.split()[0]).upper()


def _usage(argument: Any) -> str:
    name = _placeholder(argument).strip("[].") + ("..." if argument.nargs == -1 else "")
    return name if argument.required else f"[{name}]"


def _name(parameter: Any) -> str:
    if parameter.param_type_name == "argument":
        return f"`{_usage(parameter)}`"
    value = "" if parameter.is_flag or parameter.count else f" {_placeholder(parameter)}"
    return ", ".join(f"`{name}{value}`" for name in (*parameter.opts, *parameter.secondary_opts))


def _description(parameter: Any) -> str:
    notes = [inline((parameter.help or "").replace(r"\[", "["))]  # help escapes brackets for Rich
    if choices := getattr(parameter.type, "choices", ()):
        notes.append(f"One of {', '.join(map(_value, choices))}.")
    for label, bound in (("Minimum", "min"), ("Maximum", "max")):
        if (value := getattr(parameter.type, bound, None)) is not None:
            notes.append(f"{label}: {value}.")
    if parameter.multiple and "repeat" not in notes[0].lower():
        notes.append("Repeatable.")
    if parameter.envvar:
        notes.append(f"Environment variable: `{parameter.envvar}`.")
    return " ".join(notes).strip()


def _default(parameter: Any) -> str:
    if parameter.required:
        return "required"
    default = parameter.default
    if isinstance(parameter.show_default, str):
        return inline(parameter.show_default)
    if getattr(parameter, "is_flag", False):
        return _value(parameter.opts[0]) if default else ""
    return _value(default) if parameter.show_default and default not in (None, "", (), []) else ""


def _value(value: object) -> str:
    if isinstance(value, list | tuple):
        return ", ".join(map(_value, value))
    return f"`{value.value if isinstance(value, Enum) else value}`"


def _link(path: str) -> str:
    return f"[{path}](#{path.replace(' ', '-')})"


if __name__ == "__main__":
    print(page(), end="")
