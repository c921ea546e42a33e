"""`moot space settings`: shows and changes the settings that apply to all documents of a space."""

from __future__ import annotations

import json
from typing import Annotated, Any

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.consent import Consent, Digest, DropHistory, ask_with_consent
from cluster.cli.output import Reason, changing, if_json, out, say, table
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.errors import UnknownSpace
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.humanize import moment
from cluster.tools.rpc.rows import rows_of


@changing("moot space settings {name}")
def settings(
    cluster: Cluster,
    name: SpaceName,
    changes: Annotated[
        list[str] | None, typer.Option("--set", help="Setting to change. Can be repeated.", metavar="NAME=VALUE")
    ] = None,
    reset: Annotated[
        list[str] | None, typer.Option("--reset", help="Setting to reset to its default. Can be repeated.", metavar="NAME")
    ] = None,
    reason: Reason = "",
    drop_history: DropHistory = False,
    force: Annotated[bool, typer.Option("--force", help="Allow Python in a space that accepts only WebAssembly.")] = False,
    digest: Digest = "",
) -> None:
    """Show or change the settings of a space.

    The command asks for confirmation before it shortens the retention of history, or allows Python again. Without a terminal,
    these require --drop-history and --force.

    Exit codes: 0 success; all nodes have the settings. 2 invalid usage. 3 no node is reachable. 4 rejected, nothing changed.

    Example: moot space settings chat --set steps_max=100000 --set history_days=30 --drop-history
    """
    checked_space(name)
    new_values = _parse_settings(changes or [], reset or [])
    changed = False
    if new_values:
        consent = Consent("Continue?", digest, drop_history=drop_history, force=force)
        changed = ask_with_consent(cluster, "ConfigureSpace", consent, space=name, settings=new_values, reason=reason).changed

    try:
        found = cluster.ask("GetSpaceSettings", space=name)
    except UnknownSpace:
        if not new_values:
            raise
        if_json({"space": name, "changed": changed, "settings": {}, "changes": []})
        say(f"the settings take effect when {name} is first deployed")
        return
    values = {each.name: json.loads(each.value) if each.value else None for each in found.settings}
    if_json({"space": name, "changed": changed, "settings": values, "changes": rows_of(found.changes)})

    grid = table("setting", "value", "allowed", "description")
    for each in found.settings:
        value = _text(json.loads(each.value)) if each.value else f"{each.usual} (default)"
        grid.add(each.name, value, each.legal, each.about)
    out.print(grid)
    if found.changes:
        listed = table("=changed at (UTC)", "what", "by", "reason")
        for each in found.changes[-5:]:
            listed.add(moment(each.at_ms), each.what, each.by, each.reason)
        out.print(listed)
    if new_values and not changed:
        say("nothing changed: the space already has these settings", "dim")


def _parse_settings(changes: list[str], reset: list[str]) -> dict[str, str]:
    """Convert the options into the settings of a request. Raises WrongUsage."""
    values = {}
    for change in changes:
        setting, equals, value = change.partition("=")
        if not equals:
            raise WrongUsage(f"--set {change} has no value", state="nothing was sent", next_step=f"--set {change}=VALUE")
        values[setting.strip()] = json.dumps(value.strip())
    values |= dict.fromkeys(reset, "null")
    if len(values) < len(changes) + len(reset):
        raise WrongUsage("a setting is given twice", state="nothing was sent")
    return values


def _text(value: Any) -> str:
    if isinstance(value, list):
        return ", ".join(value) or "none"
    return value if isinstance(value, str) else f"{value:,}"
