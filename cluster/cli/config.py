"""`moot config show`, and the command-line flags for node settings.

The flags are generated from the settings in cluster/foundation/config.py, so the help cannot disagree with the configuration.
"""

from __future__ import annotations

import functools
import inspect
import os
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.markup import escape

from cluster.cli.output import command, if_json, out, styled, table
from cluster.cli.target_options import keyword
from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import NodeConfig, load, settings

CONFIGURATION_VARIABLE: Final = "MOOT_CONFIG"
ConfigurationFile = Annotated[
    Path | None, typer.Option("--config", help="Path of the node's moot.toml.", envvar=CONFIGURATION_VARIABLE, dir_okay=False)
]


def with_settings(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add one option for each node setting to a command.

    The command receives the values by name in its last parameter, `flags`. An option that was not given is None.
    """
    signature = inspect.signature(function, eval_str=True)
    kept = [parameter for parameter in signature.parameters.values() if parameter.name != "flags"]
    options = []
    for setting in settings():
        if setting.name in signature.parameters:
            continue  # the command declares this option itself
        unit = f" ({setting.unit})" if setting.unit else ""
        default = "" if setting.default in (None, "", (), {}) else f" Default: {setting.default}."
        option = typer.Option(
            f"--{setting.name.replace('_', '-')}",
            help=escape(f"{setting.why} Allowed: {setting.legal}{unit}.{default}"),
            metavar=(setting.unit or "value").upper(),
            rich_help_panel="Settings: override moot.toml and MOOT_*",
        )
        options.append(keyword(setting.name, Annotated[str | None, option], None))
    names = [parameter.name for parameter in options]

    @functools.wraps(function)
    def run(*arguments: Any, **given: Any) -> Any:
        flags = {name: given.pop(name, None) for name in names}
        return function(*arguments, flags=flags, **given)

    del run.__wrapped__
    run.__signature__ = signature.replace(parameters=[*kept, *options])  # type: ignore[attr-defined]
    run.__annotations__ = {parameter.name: parameter.annotation for parameter in [*kept, *options]}
    return run


@command
@with_settings
def show(
    config: ConfigurationFile = None,
    sources: Annotated[bool, typer.Option("--sources", help="Show where each value comes from.")] = False,
    *,
    flags: dict[str, Any],
) -> None:
    """Show every node setting with its value, unit and allowed values.

    These are the settings that `moot node start` would use with the same arguments.

    Exit codes: 0 success. 2 invalid configuration.

    Example: moot config show --config n1.toml --sources
    """
    values, origins = _resolve(config, flags)
    rows: list[dict[str, object]] = []
    for setting in settings():
        value = values.get(setting.name)
        if setting.name == "invitation" and value:
            value = "set"  # the invitation contains a secret
        row = {
            "name": setting.name,
            "value": _plain(value),
            "unit": setting.unit,
            "legal": setting.legal,
            "default": _plain(setting.default),
            "why": setting.why,
            "change": setting.change,
        }
        if sources:
            row["source"] = origins.get(setting.name, "not set")
        rows.append(row)
    if_json({"settings": rows})

    columns = ("setting", "value", "unit", *(("source",) if sources else ()), "allowed")
    grid = table(*columns)
    for row in rows:
        value = row["value"]
        text = "\n".join(map(str, value)) if isinstance(value, list) else "" if value is None else str(value)
        cell = styled(text, "bold") if value != row["default"] else text
        grid.add(row["name"], cell, row["unit"], *((row["source"],) if sources else ()), styled(str(row["legal"]), "dim"))
    out.print(grid)


def _resolve(config: ConfigurationFile, flags: dict[str, Any]) -> tuple[dict[str, object], dict[str, str]]:
    """Return the value and the source of each setting.

    `node_id` and `data_dir` have no default, and are omitted if the configuration does not set them.
    """
    absent: dict[str, str] = {}
    while True:
        try:
            loaded: NodeConfig = load(config, os.environ, {**flags, **absent})
        except ConfigurationInvalid as error:
            name = error.details.get("field", "")
            if name in ("node_id", "data_dir") and "value" not in error.details and name not in absent:
                absent[name] = "unset"
                continue
            raise
        values = {setting.name: getattr(loaded, setting.name) for setting in settings() if setting.name not in absent}
        return values, {name: source for name, source in loaded.sources().items() if name not in absent}


def _plain(value: object) -> object:
    if isinstance(value, tuple):
        return [str(item) for item in value]
    return dict(value) if isinstance(value, dict) else value
