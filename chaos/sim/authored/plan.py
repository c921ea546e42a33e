"""The plan for one simulated run of an author's chaos test."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from chaos.authored.code import Version, classes_of, spaces_of, version_of, versions_of
from chaos.authored.steps import Step, draw_deployments, draw_steps
from cluster.chaos.declaration import Declaration
from cluster.ids import DocumentId

KEY: Final = "document"


@dataclass(frozen=True, slots=True)
class AuthoredPlan:
    """A test's declaration and code, and the actions that its actors (simulated users) take with one seed.

    spaces: the bundles to deploy (see `spaces_of`).
    versions: the versions of each space's code, oldest first.
    later_ms: when each later version of the document under test is deployed.
    """

    declaration: Declaration
    spaces: dict[str, bytes]
    versions: dict[str, list[Version]]
    later_ms: tuple[float, ...]
    steps: tuple[Step, ...]

    @property
    def document(self) -> DocumentId:
        """See `Subject.document`."""
        return DocumentId(next(iter(self.spaces)), self.declaration.key or KEY)

    @property
    def presence_fields(self) -> dict[str, str]:
        """The field of each space whose value comes from viewers and not from commands."""
        declared = {space: versions[0].program.declaration.presence for space, versions in self.versions.items()}
        return {space: presence.name for space, presence in declared.items() if presence is not None}

    def has_remote_policies(self, space: str) -> bool:
        """Whether a space's documents use another's policy, so that a view can change while the position does not."""
        return any(version.program.has_remote_policies for version in self.versions[space])

    def public_part(self, space: str, view: dict[str, Any]) -> dict[str, Any]:
        """Return the members of a view that no verdict can affect."""
        declarations = [version.program.declaration for version in self.versions[space]]
        return {name: value for name, value in view.items() if all(name in each.public for each in declarations)}


def plan_of(declaration: Declaration, seed: int) -> AuthoredPlan:
    """Generate the plan of a seed. Raises InvalidBundle if the test's code cannot be deployed."""
    versions = {space: [version_of(cls)] for space, cls in classes_of(declaration).items()}
    versions[next(iter(versions))] = versions_of(declaration)
    later_ms = tuple(draw_deployments(seed, len(declaration.later)))
    steps = draw_steps(seed, len(declaration.actors))
    return AuthoredPlan(declaration, spaces_of(declaration), versions, later_ms, steps)
