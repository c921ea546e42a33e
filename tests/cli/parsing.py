"""Helpers that parse a command line with the CLI's own parser, without running the command."""

from __future__ import annotations

from functools import cache

import typer
from typer.main import get_command

from cluster.cli.app import app


@cache
def root():
    return get_command(app)


def _parse(command, words):
    """The options and arguments as they were written, by parameter name, and the words that are left."""
    context = typer.Context(command, **command.context_settings)
    values, rest, _ = command.make_parser(context).parse_args(list(words))
    return {name: value for name, value in values.items() if isinstance(value, str | bool | list | tuple)}, rest


def command_of(words):
    """The command or group that the words name, and the words after its name."""
    command = root()
    words = _parse(command, words)[1]
    while words and words[0] in getattr(command, "commands", ()):
        command = command.commands[words.pop(0)]
    return command, words


def parsed(words):
    """The values that precede the command's name, and the command's own."""
    command, own = command_of(words)
    values, rest = _parse(command, own)
    assert not rest, f"extra words: {rest}"
    return _parse(root(), words)[0], values


def missing_from(words, *, is_name=False):
    """Why the CLI would reject the words, or an empty string. A command's name, as prose mentions it, needs no values."""
    command, own = command_of(words)
    if is_name or "--help" in own:
        known = {"--help", *[option for each in command.params for option in (*each.opts, *each.secondary_opts)]}
        return ", ".join(f"no option {word}" for word in own if word.startswith("--") and word not in known)
    try:
        _, values = parsed(words)
    except Exception as error:  # Typer does not export its parser's errors
        return str(error)
    return ", ".join(f"no {each.opts[0]}" for each in command.params if each.required and each.name not in values)
