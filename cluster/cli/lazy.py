"""Command groups that import a command's module only when the command is invoked.

A short command spends most of its time on imports, and every node of a local cluster pays that cost again. For example, `moot
node start` must not import modules that only `moot doc replay` needs.

A command is implemented by the function of the same name: `restore-fields` by `restore_fields`. If the module needs that name
for something else, the function has a trailing underscore, as in `list_`. Help and shell completion import a command's module
to list it, unless the group declares its summary (`LazyCommand`, `Group`).

Invariant: the commands of a group and their order do not depend on what has been imported.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from importlib import import_module
from types import MappingProxyType
from typing import Any, Final, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup
from typer.main import get_group

PACKAGE: Final = "cluster.cli"


class LazyCommand(NamedTuple):
    """The declaration of a CLI command, which lets `--help` list the command without importing the command's module.

    summary: the first paragraph of the command's help.
    """

    module: str
    panel: str
    summary: str


class Group(NamedTuple):
    """The declaration of a group of CLI subcommands.

    modules: maps each module to the names of the commands that it defines, separated by spaces.
    details: the help text that follows the summary.
    defaults: for each command, the option defaults that this group overrides.
    groups: the groups within this one, by name.
    """

    panel: str
    summary: str
    modules: Mapping[str, str]
    details: str = ""
    defaults: Mapping[str, Mapping[str, str]] | None = None
    groups: Mapping[str, Group] = MappingProxyType({})


CommandTable = Mapping[str, str | LazyCommand | Group]
"""The declaration of each command. A string is the name of a module.

Module names are relative to this package and start with a dot, which distinguishes `.chaos.sim` from the simulator.
"""


class _Commands(Mapping[str, Any]):
    """A mapping from names to the commands of a group, which imports each command on first use."""

    def __init__(self, commands: CommandTable) -> None:
        self._commands = commands
        self._loaded: dict[str, Any] = {}

    def __iter__(self) -> Iterator[str]:
        return iter(self._commands)

    def __len__(self) -> int:
        return len(self._commands)

    def __contains__(self, name: object) -> bool:
        return name in self._commands

    def __getitem__(self, name: str) -> Any:
        if name not in self._loaded:
            entry = self._commands[name]
            part = typer.Typer()
            if isinstance(entry, Group):
                part.add_typer(_group(entry), name=name)
            else:
                part.command(name)(_function(entry.module if isinstance(entry, LazyCommand) else entry, name))
            self._loaded[name] = get_group(part).commands[name]
        return self._loaded[name]


def _group(group: Group) -> typer.Typer:
    commands = {name: module for module, names in group.modules.items() for name in names.split()}
    return typer.Typer(
        cls=lazily({**commands, **group.groups}),
        help=f"{group.summary}\n\n{group.details}".strip(),
        no_args_is_help=True,
        context_settings={"default_map": group.defaults},
    )


def _function(module: str, command: str) -> Any:
    found = import_module(module, PACKAGE)
    name = command.replace("-", "_")
    return getattr(found, f"{name}_", None) or getattr(found, name)


class _PlaceholderCommand(TyperCommand):
    """A placeholder for a CLI command whose module has not been imported yet."""

    def __init__(self, name: str, listed: LazyCommand | Group, commands: Mapping[str, Any]) -> None:
        super().__init__(name, help=listed.summary, rich_help_panel=listed.panel or None)
        self._commands = commands

    def make_context(self, info_name: str | None, args: list[str], parent: Any = None, **extra: Any) -> Any:
        """Return the context of the real command, so that Click invokes that command."""
        return self._commands[str(self.name)].make_context(info_name, args, parent, **extra)


def lazily(commands: CommandTable, other_names: Mapping[str, str] = MappingProxyType({})) -> type[TyperGroup]:
    """Return a group class with these commands, for `typer.Typer(cls=...)`.

    other_names: aliases for commands or subcommands. The help does not list them.
    """

    class LazyGroup(TyperGroup):
        """A Typer command group that imports each command on first use and resolves aliases."""

        def __init__(self, **attributes: Any) -> None:
            super().__init__(**attributes)
            self.commands = _Commands(commands)  # type: ignore[assignment]

        def list_commands(self, ctx: Any) -> list[str]:
            return list(self.commands)

        def get_command(self, ctx: Any, cmd_name: str) -> Any:
            if cmd_name in other_names:
                found: Any = self
                for word in other_names[cmd_name].split():
                    found = found.commands[word]
                return found
            if isinstance(entry := commands.get(cmd_name), LazyCommand | Group):
                return _PlaceholderCommand(cmd_name, entry, self.commands)
            return self.commands.get(cmd_name)

    return LazyGroup
