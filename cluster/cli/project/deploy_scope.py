"""Checks that `moot deploy` leaves out no class that a project needs, and takes over no space of another project."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.cli.cluster_calls import Cluster
from cluster.cli.space.deploy_edition import authors_code
from cluster.documents.api.document import Document
from cluster.documents.deploy.checks.link_check import sources_of
from cluster.documents.deploy.checks.send_check import targets_of
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import InvalidBundle, PermissionDenied

if TYPE_CHECKING:
    from cluster.simulate.project import ProjectClass


def is_foreign(
    cluster: Cluster, candidate: ProjectClass[DocumentProgram], classes: list[ProjectClass[DocumentProgram]]
) -> bool:
    """Whether an implied class only stands for a space that another project has deployed, as the target of a link may.

    A project's own spaces have its main module, under its present name or the one that is deployed.
    """
    if not candidate.is_implied or (deployed := authors_code(cluster, candidate.space)) is None:
        return False
    main = next(each for each in classes if each.path == candidate.path)
    names = {code.entry.partition(":")[0] for code in (main.choice.bundle, authors_code(cluster, main.space)) if code}
    return names.isdisjoint(name for name, _, _ in deployed.modules())


def check_complete(cluster: Cluster, classes: list[ProjectClass[DocumentProgram]]) -> None:
    """Raise InvalidBundle if a class links or sends to a class in its code that would not be deployed afterwards."""
    included = {each.space for each in classes}
    for each in classes:
        program = each.choice.program
        defined = {cls._moot_space: name for name, cls in program.classes.items() if issubclass(cls, Document)}
        for space in sorted((sources_of(each.space, program) | targets_of(each.space, program)) - included):
            if space in defined and _is_missing(cluster, space):
                raise InvalidBundle(
                    f"{each.space} needs the class {defined[space]}, but neither the project nor the cluster has its space "
                    f"{space}: list it under `spaces`, as FILE.py:{defined[space]}"
                )


def _is_missing(cluster: Cluster, space: str) -> bool:
    try:
        return authors_code(cluster, space) is None
    except PermissionDenied:  # it is another owner's to deploy
        return False
