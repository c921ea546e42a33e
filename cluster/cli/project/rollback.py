"""`moot rollback`: rolls back the spaces that the last `moot deploy` of a project has changed."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.consent import Digest, ExpireSooner, fetch_plan, obtain_consent
from cluster.cli.output import changing, failure_of, if_json, note, say
from cluster.cli.project.deploy import HERE
from cluster.cli.project.deploy_scope import select_classes
from cluster.cli.project.last_deployment import LastDeployment, find_last_deployment
from cluster.cli.space.code import read_bundle
from cluster.cli.space.rollback import CancelPending, DropFields, Force, consent_to_rollback, roll_back
from cluster.errors import ClusterError, UnknownSpace
from cluster.foundation.command_errors import CommandFailed, Refused
from cluster.foundation.consent import NO_CHANGE
from cluster.foundation.python_support import require_supported_python


@changing("moot space list")
def rollback(
    cluster: Cluster,
    project: Annotated[Path, typer.Argument(help="Project directory.")] = HERE,
    drop_fields: DropFields = None,
    cancel_pending: CancelPending = None,
    force: Force = False,
    expire_sooner: ExpireSooner = False,
    digest: Digest = "",
) -> None:
    """Roll back the spaces that the last `moot deploy` of a project has changed.

    The command finds the project's spaces as `moot deploy` does, and rolls them back under the rules of `moot space rollback`.
    The cluster checks all spaces before any is changed, and you confirm one plan. Spaces with pages are rolled back first.

    If the command is interrupted, repeat it. It never goes back further than that deployment; `moot space rollback` does.
    Settings, host names and the spaces that the deployment has created stay as they are.

    Exit codes: 0 rolled back, now or before. 3 no node is reachable. 4 there is no such deployment, a space has changed since,
    or no consent to the plan. 5 outcome unknown: repeat the command.

    Example: moot rollback
    """
    require_supported_python()
    spaces = _spaces_of(cluster, project)
    last = _last_deployment(cluster, spaces)
    options = {"keep_pending": cancel_pending is False, "deployed_with": last.standing}
    plans = {space: fetch_plan(cluster, "RollbackSpace", space=space, **options) for space in last.standing}
    if _last_deployment(cluster, spaces) != last:  # a plan would then lead further back
        raise Refused("another operator has just changed the project", next_step="repeat the command", reason="CODE_CHANGED")

    for space in last.created:
        say(f"{space} has no earlier code, and stays as it is")
    for space in last.withdrawn:
        say(f"{space} is already rolled back")
    question = f"Roll back {', '.join(plans)}?"
    consent = consent_to_rollback(question, digest, drop_fields, cancel_pending, force, expire_sooner)
    obtain_consent([NO_CHANGE, *plans.values()], consent)

    rows: dict[str, dict[str, Any]] = {}
    for space, plan in plans.items():
        try:
            rows[space] = roll_back(cluster, space, plan, **options)
        except (ClusterError, CommandFailed) as error:
            if not rows:
                raise
            failed = failure_of(error) if isinstance(error, ClusterError) else error
            failed.state = f"stopped after rolling back {', '.join(rows)}; repeat the command to resume"
            raise failed from None
    if_json({"spaces": rows, "already_rolled_back": last.withdrawn, "created": last.created})


def _spaces_of(cluster: Cluster, path: Path) -> list[str]:
    """Return the spaces of a project. Those with pages come first, so that no new page finds the old code of another."""
    from cluster.simulate.project import Project

    note("building the documents ...")
    classes = select_classes(cluster, Project.read(path, read_bundle)).classes
    return [each.space for each in sorted(classes, key=lambda each: not each.has_page)]


def _last_deployment(cluster: Cluster, spaces: list[str]) -> LastDeployment:
    timelines = {}
    for space in spaces:
        try:
            timelines[space] = cluster.ask("GetSpace", space=space).timeline
        except UnknownSpace:
            continue  # its class has not been deployed yet
    return find_last_deployment(timelines)
