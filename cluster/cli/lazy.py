"""Groups of commands that import the module of a command when the command is named.

This keeps commands fast: a short command spends most of its time on imports, and on a cluster of one machine each node pays for
them again. `moot node start` must not import what only `moot doc replay` needs.

A command is the function of its name in its module: `restore-fields` is `restore_fields`. Where the module needs that name for
something else, the function has an underscore at its end: `list_`. To list a command, the help of the group and completion
import its module, unless the group knows its summary (`Listed`, `Group`).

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


class Listed(NamedTuple):
    """A command that can be listed without its module. summary: the first paragraph of its help."""

    module: str
    panel: str
    summary: str


class Group(NamedTuple):
    """Commands below one name. modules: the names of the commands in each module, with spaces between them. details: the
    rest of its help. defaults: by command, options that have another default in this group.
    """

    panel: str
    summary: str
    modules: Mapping[str, str]
    details: str = ""
    defaults: Mapping[str, Mapping[str, str]] | None = None


Places = Mapping[str, str | Listed | Group]
"""Where each command is. A text is a module of this package."""


class _Commands(Mapping[str, Any]):
    """The commands of a group by name, imported on first use."""

    def __init__(self, places: Places) -> None:
        self._places = places
        self._loaded: dict[str, Any] = {}

    def __iter__(self) -> Iterator[str]:
        return iter(self._places)

    def __len__(self) -> int:
        return len(self._places)

    def __contains__(self, name: object) -> bool:
        return name in self._places

    def __getitem__(self, name: str) -> Any:
        if name not in self._loaded:
            place, part = self._places[name], typer.Typer()
            if isinstance(place, Group):
                part.add_typer(_group(place), name=name)
            else:
                part.command(name)(_function(place.module if isinstance(place, Listed) else place, name))
            self._loaded[name] = get_group(part).commands[name]
        return self._loaded[name]


def _group(group: Group) -> typer.Typer:
    return typer.Typer(
        cls=lazily({name: module for module, names in group.modules.items() for name in names.split()}),
        help=f"{group.summary}\n\n{group.details}".strip(),
        no_args_is_help=True,
        context_settings={"default_map": group.defaults},
    )


def _function(module: str, command: str) -> Any:
    found, name = import_module(f"{PACKAGE}.{module}"), command.replace("-", "_")
    return getattr(found, f"{name}_", None) or getattr(found, name)


class _Unopened(TyperCommand):
    """Stands for a command until it is used."""

    def __init__(self, name: str, listed: Listed | Group, commands: Mapping[str, Any]) -> None:
        super().__init__(name, help=listed.summary, rich_help_panel=listed.panel)
        self._commands = commands

    def make_context(self, info_name: str | None, args: list[str], parent: Any = None, **extra: Any) -> Any:
        """See Command. The context belongs to the command itself, which is run then."""
        return self._commands[str(self.name)].make_context(info_name, args, parent, **extra)


def lazily(places: Places, other_names: Mapping[str, str] = MappingProxyType({})) -> type[TyperGroup]:
    """The class of a group that has these commands, for `typer.Typer(cls=...)`.

    other_names: what people may type instead of a command, or of one in a group below. The help does not list these.
    """

    class LazyGroup(TyperGroup):
        def __init__(self, **attributes: Any) -> None:
            super().__init__(**attributes)
            self.commands = _Commands(places)  # type: ignore[assignment]

        def list_commands(self, ctx: Any) -> list[str]:
            return list(self.commands)

        def get_command(self, ctx: Any, cmd_name: str) -> Any:
            if cmd_name in other_names:
                found: Any = self
                for word in other_names[cmd_name].split():
                    found = found.commands[word]
                return found
            if isinstance(place := places.get(cmd_name), Listed | Group):
                return _Unopened(cmd_name, place, self.commands)
            return self.commands.get(cmd_name)

    return LazyGroup
