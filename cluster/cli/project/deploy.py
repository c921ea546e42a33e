"""`moot deploy`: builds a project, and deploys its pages and all of its spaces."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.output import changing, failure_of, if_json, note, say, styled
from cluster.cli.project.deploy_scope import check_complete, is_foreign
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
from cluster.documents.deploy.checks.omitted_files import omission_warnings
from cluster.documents.typescript.building import is_typescript
from cluster.errors import ClusterError, InvalidRequest, InvalidSetting, UnknownSpace
from cluster.foundation.command_errors import CommandFailed
from cluster.foundation.python_support import require_supported_python
from cluster.shard.model.settings import PAGE_SPACES
from cluster.tools.projects.page_build import build_pages
from cluster.tools.rpc.rows import row_of

if TYPE_CHECKING:
    from cluster.documents.execution.program import DocumentProgram
    from cluster.simulate.project import Project, ProjectClass

HERE: Final = Path()
REASON: Final = "moot deploy"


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
    serves to the space that the type declares, under the rules of `moot space deploy`. It applies the project's settings, and
    lets the project's pages use all its spaces. --host applies to the first type that has a public page.

    The cluster checks all spaces before any is changed. They are then deployed one at a time, and those with pages last, so
    that new pages find the others ready. If the command is interrupted, repeat it.

    Exit codes: 0 deployed, or already deployed. 2 the build script failed. 3 no node is reachable. 4 the code is rejected. 5
    outcome unknown: check `moot space list`.

    Example: moot deploy --host game.localhost
    """
    require_supported_python()
    described, classes = _built(project)
    foreign = [each.space for each in classes if is_foreign(cluster, each, classes)]
    spaces = sorted((each for each in classes if each.space not in foreign), key=lambda each: not each.has_page)
    check_complete(cluster, spaces)
    orders = []
    warnings = list(dict.fromkeys(each for space in spaces for each in omission_warnings(space.path, space.choice.bundle)))
    warnings += [f"{name} keeps the code of another project; to replace it, list its class under `spaces`" for name in foreign]
    say_warnings(warnings)
    for space in spaces:
        order: dict[str, Any] = {"space": space.space, "plan": {}, "force": force}
        if hosts and space is spaces[0]:
            order["hosts"] = hosts
        note(f"checking {space.space} ...")
        agreed = checked(cluster, space.choice.bundle, order | {"drop_fields": drop_fields})
        order["bundle"], judged, about_edition = agreed.bundle, agreed.dry_run, list(agreed.warnings())
        say_warnings(about_edition)
        warnings += [*judged.warnings, *about_edition]
        order["drop_fields"] = may_drop(judged, drop_fields, force, ".was()" if is_typescript(space.path) else "was=")
        orders.append(order)
    assigned = _settings_of(cluster, spaces[0].space).get("hosts") or ()
    names = dict.fromkeys(host.lower() for host in [*(hosts or ()), *assigned])
    pages = {each.space for each in spaces if each.has_page}

    def configure(space: str) -> None:
        warnings.extend(_configure(cluster, space, described.settings.of(space), pages - {space}))

    rows = _deploy_all(cluster, orders[::-1], configure)
    for order in orders:  # only now do the links between them resolve
        if rows[order["space"]]["changed"]:
            say_doubts(order["space"], order["bundle"], cluster)
    urls = [url for host in names for url in urls_of(cluster, host)]
    if_json({"spaces": rows, "warnings": warnings, "urls": urls})
    say_urls(cluster, urls)


def _built(path: Path) -> tuple[Project, list[ProjectClass[DocumentProgram]]]:
    """Build the pages and load every document class. Raises CommandFailed, InvalidBundle or TooLarge."""
    from cluster.simulate.project import Project, check_distinct

    build_pages(path)
    note("building the documents ...")
    project = Project.read(path, read_bundle)
    classes = project.classes(load)
    for each in classes:
        checked_space(each.space)
    check_distinct(classes)
    return project, classes


def _settings_of(cluster: Cluster, space: str) -> dict[str, Any]:
    """Return the settings that a space overrides."""
    try:
        settings = cluster.ask("GetSpaceSettings", space=space).settings
    except UnknownSpace:
        return {}
    return {each.name: json.loads(each.value) for each in settings if each.value}


def _configure(cluster: Cluster, space: str, declared: dict[str, Any], pages: set[str]) -> list[str]:
    """Apply a space's declared settings, and admit the pages of other spaces. Prints and returns warnings."""

    def change(values: dict[str, Any]) -> None:
        encoded = {name: json.dumps(value) for name, value in values.items()}
        if values and cluster.ask("ConfigureSpace", space=space, settings=encoded, reason=REASON).changed:
            say(styled(space, "bold") + f" now has {', '.join(f'{name} = {value}' for name, value in encoded.items())}")

    change(declared)
    if pages and PAGE_SPACES not in declared:
        try:
            change({PAGE_SPACES: sorted(pages.union(_settings_of(cluster, space).get(PAGE_SPACES, ())))})
        except (InvalidRequest, InvalidSetting) as error:  # a cluster of an earlier release still gets the code
            warnings = [f"pages at a host name can use {space} only if its http_origins lists them: {error.message}"]
            say_warnings(warnings)
            return warnings
    return []


def _deploy_all(cluster: Cluster, orders: list[dict[str, Any]], configure: Callable[[str], None]) -> dict[str, dict[str, Any]]:
    """Deploy in order, and return the results by space. A failure names the spaces that were already deployed."""
    rows: dict[str, dict[str, Any]] = {}
    for order in orders:
        note(f"deploying {order['space']} ...")
        try:
            answer = call_deploy(cluster, **order)
            row = {**row_of(answer.space), "changed": answer.changed, "fields_dropped": list(answer.fields_dropped)}
            rows[order["space"]] = row
            say(styled(order["space"], "bold") + f" {'now' if answer.changed else 'already'} runs {row['code_hash'][:12]}")
            say_dropped(row["fields_dropped"])
            configure(order["space"])
        except (ClusterError, CommandFailed) as error:
            if not rows:
                raise
            failed = failure_of(error) if isinstance(error, ClusterError) else error
            failed.state = f"stopped after deploying {', '.join(rows)}; repeat the command to resume"
            raise failed from None
    return rows
