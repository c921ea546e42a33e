"""Helpers that read the files in deploy/, and check the commands in them."""

from __future__ import annotations

import configparser
import re
from pathlib import Path
from typing import Any

from typer.main import get_command

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"


class Unit(configparser.RawConfigParser):
    """A systemd unit: like an INI file, but keys are case-sensitive and may repeat; the values of one are joined by lines."""

    def optionxform(self, optionstr: str) -> str:
        return optionstr


def unit(name: str = "moot@.service") -> Unit:
    parsed = Unit(strict=False, delimiters=("=",), comment_prefixes=("#",))
    parsed.read(DEPLOY / name)
    return parsed


def instructions(name: str) -> list[str]:
    """Arguments of every such instruction of the Dockerfile, continuation lines joined."""
    text = (DEPLOY / "Dockerfile").read_text().replace("\\\n", " ")
    return [match.strip() for match in re.findall(rf"^{name}\s+(.*)$", text, flags=re.MULTILINE)]


def command_exists(arguments: list[str]) -> bool:
    """Whether `moot ARGUMENTS` names a command of the real command line and every option it is given."""
    from cluster.cli.app import app

    command: Any = get_command(app)
    rest = list(arguments)
    while rest and hasattr(command, "commands") and rest[0] in command.commands:
        command = command.commands[rest.pop(0)]
    options = {name for parameter in command.params for name in parameter.opts}
    return not hasattr(command, "commands") and {part for part in rest if part.startswith("--")} <= options
