"""`moot space settings`: what owners choose for all documents of their space."""

from __future__ import annotations

import json
from typing import Annotated, Any

import typer

from cluster.cli.authority import Reason
from cluster.cli.output import changing, if_json, out, say, table
from cluster.cli.reach import Cluster
from cluster.cli.space import SpaceName, checked_space
from cluster.command_errors import WrongUsage
from cluster.errors import UnknownSpace
from cluster.overview.rows import rows_of
from cluster.overview.words import moment


@changing("moot space settings {name}")
def settings(
    cluster: Cluster,
    name: SpaceName,
    changes: Annotated[
        list[str] | None, typer.Option("--set", help="A setting to change. May be repeated.", metavar="NAME=VALUE")
    ] = None,
    reset: Annotated[
        list[str] | None, typer.Option("--reset", help="A setting that becomes as usual. May be repeated.", metavar="NAME")
    ] = None,
    reason: Reason = "",
) -> None:
    """Show the settings of a space, or change some.

    Exit codes: 0 done, and all nodes know it. 2 the command line is wrong. 3 no node answers. 4 refused: nothing has changed.

    Example: moot space settings chat --set steps_max=100000 --set history_days=30
    """
    checked_space(name)
    given = _given(changes or [], reset or [])
    changed = False
    if given:
        changed = cluster.ask("ConfigureSpace", space=name, settings=given, reason=reason).changed
    try:
        found = cluster.ask("GetSpaceSettings", space=name)
    except UnknownSpace:
        if not given:
            raise
        if_json({"space": name, "changed": changed, "settings": {}, "changes": []})
        say(f"this counts for {name} from its first deployment on")
        return
    values = {each.name: json.loads(each.value) if each.value else None for each in found.settings}
    if_json({"space": name, "changed": changed, "settings": values, "changes": rows_of(found.changes)})
    shown = table("setting", "value", "legal", "for")
    for each in found.settings:
        value = _text(json.loads(each.value)) if each.value else f"{each.usual} (usual)"
        shown.add(each.name, value, each.legal, each.about)
    out.print(shown)
    if found.changes:
        listed = table("=changed at (UTC)", "what", "by", "reason")
        for each in found.changes[-5:]:
            listed.add(moment(each.at_ms), each.what, each.by, each.reason)
        out.print(listed)
    if given and not changed:
        say("nothing has changed: the space had these settings", "dim")


def _given(changes: list[str], reset: list[str]) -> dict[str, str]:
    """The settings to change, as the cluster takes them. Raises WrongUsage."""
    given = {}
    for change in changes:
        setting, equals, value = change.partition("=")
        if not equals:
            raise WrongUsage(f"--set {change}: to what?", state="nothing was sent", next_step=f"--set {change}=VALUE")
        given[setting.strip()] = json.dumps(value.strip())
    given |= dict.fromkeys(reset, "null")
    if len(given) < len(changes) + len(reset):
        raise WrongUsage("a setting is named twice", state="nothing was sent")
    return given


def _text(value: Any) -> str:
    if isinstance(value, list):
        return ", ".join(value) or "none"
    return value if isinstance(value, str) else f"{value:,}"
