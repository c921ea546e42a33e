"""Tests for the help of `moot`: every command has an example, lists its exit codes, and accepts --json."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest
from rich.text import Text
from typer.main import get_command
from typer.testing import CliRunner

import cluster
from cluster.cli.app import COMMANDS, app
from cluster.foundation.command_errors import Exit
from tests.cli import terminal

ROOT: Any = get_command(app)
runner = CliRunner()
WITHOUT_JSON = {("node", "start"), ("secrets", "create"), ("secrets", "router")}
"""A node runs until it is stopped, and writes only logs. Secrets are JSON already."""


def commands() -> Iterator[tuple[str, ...]]:
    """Names of all commands, groups left out."""

    def below(command: Any, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
        if hasattr(command, "commands"):
            for name, child in command.commands.items():
                yield from below(child, (*path, name))
        else:
            yield path

    yield from below(ROOT, ())


ALL = sorted(commands())


def command_of(path: tuple[str, ...]) -> Any:
    command = ROOT
    for name in path:
        command = command.commands[name]
    return command


def test_all_documented_commands_exist() -> None:
    names = {" ".join(path) for path in ALL}
    assert names >= {
        "demo",
        "up",
        "down",
        "kill",
        "pause",
        "cut",
        "heal",
        "restart",
        "status",
        "nodes",
        "where",
        "node start",
        "config show",
        "shards list",
        "shards isolate",
        "space deploy",
        "space list",
        "space show",
        "space errors",
        "doc create",
        "doc send",
        "doc read",
        "doc watch",
        "doc log",
        "doc replay",
        "doc list",
        "doc delete",
        "doc inspect",
        "bench send",
        "bench recover",
        "bench idle",
    }


@pytest.mark.slow
def test_every_command_function_is_registered() -> None:
    """app.py names them, and nothing else would notice one that it lacks."""
    declared = {
        (".".join(path.relative_to(terminal.ROOT).with_suffix("").parts), name)
        for path in (terminal.ROOT / "cluster" / "cli").rglob("*.py")
        for name in re.findall(r"^@(?:command|changing|without_json)\b.*\n(?:@.*\n)*def (\w+)", path.read_text(), re.MULTILINE)
    }
    assert declared == {(command_of(path).callback.__module__, command_of(path).callback.__name__) for path in ALL}


def test_systemd_units_in_the_help_are_the_shipped_ones() -> None:
    named = {unit for path in ALL for unit in re.findall(r"systemctl \w+ (\S+)", command_of(path).help or "")}
    delivered = {unit.name for unit in (terminal.ROOT / "deploy").glob("*.service")}
    assert named
    assert {re.sub(r"@.*", "@", unit) + ".service" for unit in named} <= delivered


@pytest.mark.parametrize("path", ALL, ids=" ".join)
def test_every_help_has_an_example_and_exit_codes(path: tuple[str, ...]) -> None:
    text = " ".join((command_of(path).help or "").split())
    assert re.search(rf"Example: .*moot {' '.join(path)}\b", text), text
    assert "Exit codes: 0" in text


@pytest.mark.parametrize("path", [path for path in ALL if path not in WITHOUT_JSON], ids=" ".join)
def test_every_command_takes_json(path: tuple[str, ...]) -> None:
    assert "--json" in {option for parameter in command_of(path).params for option in parameter.opts}


@pytest.mark.parametrize("path", ALL, ids=" ".join)
def test_every_option_is_explained(path: tuple[str, ...]) -> None:
    for parameter in command_of(path).params:
        assert getattr(parameter, "help", None), parameter.name


def test_no_help_text_is_mistaken_for_markup() -> None:
    """Rich silently removes a word in square brackets, as in `moot[yjs]`, unless it is escaped."""
    for command in (ROOT, *map(command_of, ALL)):
        for each in (command, *command.params):
            assert Text.from_markup(each.help).plain == each.help.replace(r"\[", "[")


@pytest.mark.slow
@pytest.mark.parametrize(
    "path",
    [pytest.param(path, marks=pytest.mark.extended if place % 8 else ()) for place, path in enumerate([(), *ALL])],
    ids=lambda path: " ".join(path) or "moot",
)
def test_help_can_be_shown(path: tuple[str, ...]) -> None:
    shown = runner.invoke(app, [*path, "--help"])
    assert shown.exit_code == 0
    assert "Usage:" in shown.output


def test_the_command_list_matches_each_commands_help() -> None:
    """Their modules are not imported for it."""
    for name, listed in COMMANDS.items():
        assert listed.summary == (ROOT.commands[name].help or "").partition("\n\n")[0], name


def test_examples_name_commands_and_options_that_exist() -> None:
    for path in ALL:
        text = (command_of(path).help or "").partition("Example: ")[2]
        for example in re.split(r"; |&& ", text.strip().splitlines()[0]):
            words = example.partition(" -- ")[0].split()
            if words[0] != "moot":
                continue
            named = ROOT
            rest = words[1:]
            while rest and hasattr(named, "commands"):
                named = named.commands[rest.pop(0)]
            known = {option for parameter in named.params for option in parameter.opts}
            assert {word for word in rest if word.startswith("--")} <= known, example


def test_the_help_of_moot_lists_all_exit_codes() -> None:
    shown = " ".join(runner.invoke(app, ["--help"]).output.split())
    for code in Exit:
        assert f"{int(code)} " in shown


def test_the_help_makes_archive_and_restore_discoverable() -> None:
    shown = {name: runner.invoke(app, [*name.split(), "--help"]) for name in ("archive", "backup", "restore", "backup restore")}
    assert {each.exit_code for each in shown.values()} == {0}
    for name, other in (("archive", "backup"), ("restore", "backup restore")):
        assert shown[name].output.splitlines()[3:] == shown[other].output.splitlines()[3:]
    assert not re.search(r"^. (archive|restore) ", runner.invoke(app, ["--help"]).output, re.MULTILINE)


def test_version_is_that_of_the_package() -> None:
    assert runner.invoke(app, ["--version"]).output.strip() == f"moot {cluster.__version__}"
