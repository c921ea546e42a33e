"""Tests that the commands in the documentation exist and that its code samples parse."""

from __future__ import annotations

import ast
import re
import shlex
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from typer.main import get_command

from tests.project.code_blocks import ROOT, blocks

PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md")), ROOT / "deploy" / "README.md"]
AUTHORING = sorted((ROOT / "docs" / "authoring").glob("*.md"))


def typed_commands() -> list[tuple[str, str]]:
    """(page, command line) of every `moot` and `make` line in blocks that name no language, and of the commands that show what
    others did.
    """
    found = []
    for page in [*PAGES, *AUTHORING]:
        for block in blocks(page, ""):
            for line in block.splitlines():
                command = line.partition(" exec n1 ")[2] or line
                if command.startswith(("moot ", "make ")):
                    found.append((page.name, command))
    for source in sorted((ROOT / "cluster" / "cli").rglob("*.py")):
        found += [(source.name, command) for command in re.findall(r'@changing\("(.+)"\)', source.read_text())]
    return found


def test_there_is_something_to_check() -> None:
    assert len(typed_commands()) > 10


@pytest.mark.parametrize(("page", "line"), [pair for pair in typed_commands() if pair[1].startswith("make ")])
def test_every_make_target_exists(page: str, line: str) -> None:
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), flags=re.MULTILINE)
    assert line.partition("#")[0].split()[1] in targets, page


def options_of(command: Any) -> dict[str, Any]:
    named = ((name, parameter) for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts))
    return {name: parameter for name, parameter in named if name.startswith("-")}


@cache
def root_command() -> Any:
    from cluster.cli.app import app

    return get_command(app)


def command_in(words: list[str]) -> Any:
    """The command that these words of a `moot` command line name. Takes them out of the list."""
    command = root_command()
    while words and words[0] in options_of(command):  # those that say which cluster may stand before the command
        assert not options_of(command)[words.pop(0)].is_flag
        words.pop(0)
    while words and hasattr(command, "commands") and words[0] in command.commands:
        command = command.commands[words.pop(0)]
    return command


@pytest.mark.parametrize(("page", "line"), [pair for pair in typed_commands() if pair[1].startswith("moot ")])
def test_every_command_and_option_exists(page: str, line: str) -> None:
    words = shlex.split(line.partition(" > ")[0], comments=True)[1:]
    command = command_in(words)
    assert not hasattr(command, "commands"), f"{page}: {line!r} does not name a command"
    options = options_of(command)
    positional = [parameter for parameter in command.params if parameter.param_type_name == "argument"]
    given = 0
    while words:
        word = words.pop(0)
        if word.startswith("-"):
            assert word in options, f"{page}: {line!r} has an option that does not exist"
            if not options[word].is_flag:
                words.pop(0)
        else:
            given += 1
    required = sum(parameter.required for parameter in positional)
    assert required <= given, f"{page}: {line!r} lacks an argument"
    assert given <= len(positional) or any(parameter.nargs == -1 for parameter in positional), f"{page}: {line!r} has too many"


@pytest.mark.parametrize("page", [*PAGES, *AUTHORING], ids=lambda page: page.name)
def test_commands_in_the_text_exist(page: Path) -> None:
    """Arguments may be left out there. tests/manual runs the commands in blocks."""
    prose = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    for line in re.findall(r"`moot ([^`]+)`", prose):
        words = shlex.split(line.partition(" -- ")[0])
        command = command_in(words)
        known = {*options_of(command), "--help"}
        assert not hasattr(command, "commands") or not words or words[0] in known, f"there is no `moot {line}`"
        assert {word for word in words if word.startswith("--")} <= known, f"`moot {line}` has an option that does not exist"


@pytest.mark.parametrize("page", [page for page in PAGES if blocks(page, "python")], ids=lambda page: page.name)
def test_every_python_sample_parses_and_fits_the_page(page: Path) -> None:
    for block in blocks(page, "python"):
        ast.parse(block)
        assert max(map(len, block.splitlines())) <= 100
