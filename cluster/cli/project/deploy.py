"""`moot deploy`: builds a project, and deploys its pages and all of its spaces."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.output import changing, failure_of, if_json, note, say, styled
from cluster.cli.space.check import say_doubts, say_warnings
from cluster.cli.space.commands import checked_space
from cluster.cli.space.deploy import (
    DropFields,
    Force,
    Hosts,
    call_deploy,
    checked,
    may_drop,
    read_bundle,
    say_dropped,
    say_urls,
    urls_of,
)
from cluster.cli.space.deploy_edition import load
from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.checks.omitted_files import omission_warnings
from cluster.documents.deploy.project_spaces import check_distinct, space_paths
from cluster.documents.typescript.building import is_typescript
from cluster.errors import ClusterError, UnknownSpace
from cluster.foundation.command_errors import CommandFailed
from cluster.foundation.python_support import require_supported_python
from cluster.tools.projects.page_build import build_pages
from cluster.tools.rpc.rows import row_of

HERE: Final = Path()


class _Space(NamedTuple):
    """A space of the project, the path of its code, and its bundle, whose edition is not chosen yet."""

    name: str
    path: Path
    files: Bundle


@changing("moot space list")
def deploy(
    cluster: Cluster,
    project: Annotated[Path, typer.Argument(help="Project directory.")] = HERE,
    hosts: Hosts = None,
    force: Force = False,
    drop_fields: DropFields = False,
) -> None:
    """Build a project, and deploy its documents and pages.

    The command runs `npm run build` if package.json has that script. It then deploys every document type that `moot dev`
    serves to the space that the type declares, under the rules of `moot space deploy`. --host applies to the first one.

    The cluster checks all spaces before any is changed. They are then deployed one at a time, and the first one last, so that
    its new pages find the others ready. If the command is interrupted, repeat it.

    Exit codes: 0 deployed, or already deployed. 2 the build script failed. 3 no node is reachable. 4 the code is rejected. 5
    outcome unknown: check `moot space list`.

    Example: moot deploy --host game.localhost
    """
    require_supported_python()
    spaces = _built(project)
    orders = []
    warnings = list(dict.fromkeys(each for space in spaces for each in omission_warnings(space.path, space.files)))
    say_warnings(warnings)
    for space in spaces:
        order: dict[str, Any] = {"space": space.name, "plan": {}, "force": force}
        if hosts and space is spaces[0]:
            order["hosts"] = hosts
        note(f"checking {space.name} ...")
        agreed = checked(cluster, space.files, order | {"drop_fields": drop_fields})
        order["bundle"], judged, about_edition = agreed.bundle, agreed.dry_run, list(agreed.warnings())
        say_warnings(about_edition)
        warnings += [*judged.warnings, *about_edition]
        order["drop_fields"] = may_drop(judged, drop_fields, force, ".was()" if is_typescript(space.path) else "was=")
        orders.append(order)
    names = dict.fromkeys(host.lower() for host in [*(hosts or ()), *_assigned_hosts(cluster, spaces[0].name)])
    rows = _deploy_all(cluster, orders[::-1])
    for order in orders:  # only now do the links between them resolve
        if rows[order["space"]]["changed"]:
            say_doubts(order["space"], order["bundle"], cluster)
    urls = [url for host in names for url in urls_of(cluster, host)]
    if_json({"spaces": rows, "warnings": warnings, "urls": urls})
    say_urls(cluster, urls)


def _built(project: Path) -> list[_Space]:
    """Build the pages and bundle every document class. Raises CommandFailed, InvalidBundle or TooLarge."""
    from cluster.simulate.importing import each_class

    paths = space_paths(project)
    build_pages(project)
    note("building the documents ...")
    spaces = [
        _Space(each.program.declaration.cls._moot_space, path, each.bundle)
        for path in paths
        for each in each_class(read_bundle(path), load)
    ]
    for space in spaces:
        checked_space(space.name)
    check_distinct((space.name, space.path) for space in spaces)
    return spaces


def _assigned_hosts(cluster: Cluster, space: str) -> list[str]:
    """Return the host names that a space already has."""
    try:
        settings = cluster.ask("GetSpaceSettings", space=space).settings
    except UnknownSpace:
        return []
    return [host for each in settings if each.name == "hosts" and each.value for host in json.loads(each.value)]


def _deploy_all(cluster: Cluster, orders: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """Deploy in order, and return the results by space. A failure names the spaces that were already deployed."""
    rows: dict[str, dict[str, Any]] = {}
    for order in orders:
        note(f"deploying {order['space']} ...")
        try:
            answer = call_deploy(cluster, **order)
        except (ClusterError, CommandFailed) as error:
            if not rows:
                raise
            failed = failure_of(error) if isinstance(error, ClusterError) else error
            failed.state = f"stopped after deploying {', '.join(rows)}; repeat the command to resume"
            raise failed from None
        row = {**row_of(answer.space), "changed": answer.changed, "fields_dropped": list(answer.fields_dropped)}
        rows[order["space"]] = row
        say(styled(order["space"], "bold") + f" {'now' if answer.changed else 'already'} runs {row['code_hash'][:12]}")
        say_dropped(row["fields_dropped"])
    return rows
