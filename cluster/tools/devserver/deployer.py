"""`Deployer`: deploys each save of the author's files to a node, or says why it does not.

Invariant: a save upgrades every document at once, so each check compares the new code with the values that documents hold now.
"""

from __future__ import annotations

import enum
from pathlib import Path
from typing import Any, Final, NamedTuple

from cluster.documents.api.document import Document
from cluster.documents.deploy.version_check import check_remote_policies_shared
from cluster.errors import ClusterError, ConsentRequired
from cluster.foundation.consent import Plan
from cluster.shard.model.settings import SETTINGS
from cluster.simulate.document import space_of
from cluster.simulate.node import SimulatedNode
from cluster.simulate.project import Project
from cluster.tools.devserver.inherited import inherited_members
from cluster.tools.devserver.save_check import check_save, describe_failure
from cluster.tools.devserver.saved_code import SavedProgram, SavingLoader, as_save


class State(enum.StrEnum):
    """What has become of the latest save."""

    DEPLOYED = "deployed"
    NO_CODE = "no_code"
    INVALID = "invalid"
    INCOMPATIBLE = "incompatible"
    NEEDS_CONSENT = "needs_consent"
    UPGRADE_FAILED = "upgrade_failed"
    """An upgrade failed although its trial had succeeded, as that of a hook which uses random numbers can."""


_KEPT: Final = "Not deployed: the previous code is still running."
SUMMARIES: Final = {
    State.DEPLOYED: "",
    State.NO_CODE: "Not deployed: no code is running. Fix the problems and save again.",
    State.INVALID: f"{_KEPT} Fix the problems and save again.",
    State.INCOMPATIBLE: f"{_KEPT} Existing documents cannot be upgraded. Change the code, or start over to delete them.",
    State.NEEDS_CONSENT: f"{_KEPT} This save would lose data. Change the code, or accept the loss on the page.",
    State.UPGRADE_FAILED: "Deployed, but some documents keep their previous code. Fix the hook and save again, or start over.",
}
"""What the page and the terminal say about each state."""


class Status(NamedTuple):
    """The state of the latest save, its findings, and the digest of the plan that it needs consent to."""

    state: State
    findings: str = ""
    plan: str = ""


class _Build(NamedTuple):
    """What a save deploys to one space."""

    bundle: bytes
    program: SavedProgram
    settings: dict[str, Any]


def spaces_of(classes: list[type[Document]], before: list[str]) -> list[str]:
    """Assign each document class the space in which other classes expect it.

    `before` lists the spaces of the previous save. A sole class keeps its space, and thus its documents, when it is renamed.
    """
    if len(classes) == len(before) == 1:
        return before
    found: list[str] = []
    for cls in classes:
        space = space_of(cls)
        while space in found:
            space += "2"
        found.append(space)
    return found


class Deployer:
    """The code of a development node, which follows the author's files.

    saves: the number of saves deployed.
    spaces: the spaces of the deployed document classes, in source order.
    programs: the program of each space, including spaces whose class was removed, because it may be restored.
    """

    def __init__(self, path: Path, node: SimulatedNode, loader: SavingLoader) -> None:
        self._path = path
        self._node = node
        self._loader = loader
        self.saves = 0
        self.status = Status(State.NO_CODE)
        self.spaces: list[str] = []
        self.programs: dict[str, SavedProgram] = {}
        self._files: Project | None = None
        self._waiting: dict[str, _Build] = {}
        """The latest save by space, if it is valid but not deployed."""
        self._checked_at = ""
        """The `revision` for which the status holds."""

    def look_at_files(self) -> bool:
        """Deploy the files if they have changed, or if the documents no longer prevent it. Returns whether there is news."""
        try:
            files = Project.read(self._path)
        except (ClusterError, OSError) as error:
            return self.refuse(error.message if isinstance(error, ClusterError) else f"{self._path}: {error.strerror}")

        before = (self.saves, self.status)
        if files != self._files:
            self._take(files)
        elif self._waiting and self._checked_at != self.revision():
            self._deploy()
        elif self.status.state is State.UPGRADE_FAILED and not self._failed_upgrades():
            self.status = Status(State.DEPLOYED)
        return before != (self.saves, self.status)

    def accept(self, digest: str) -> None:
        """Deploy the latest save, if this is the digest of its plan."""
        if digest and digest == self.status.plan:
            self._deploy(digest)

    def refuse(self, findings: str) -> bool:
        """Keep the previous code, because the files cannot be built. Returns whether the status changed."""
        before = self.status
        self._files = None
        self._reject(findings)
        return before != self.status

    def _reject(self, findings: str) -> None:
        self._waiting = {}
        self.status = Status(State.INVALID if self.spaces else State.NO_CODE, findings)

    def _take(self, files: Project) -> None:
        self._files = files
        try:
            self._waiting = self._build(files)
        except ClusterError as error:
            self._reject(error.message)
        else:
            self._deploy()

    def _build(self, files: Project) -> dict[str, _Build]:
        """Load the classes of a save. Raises InvalidBundle or TooLarge."""
        number = self.saves + 1
        classes = files.classes(lambda one: self._loader.load(as_save(one, number)))
        spaces = spaces_of([each.program.declaration.cls for each in classes], self.spaces)
        builds = {}
        for space, each in zip(spaces, classes, strict=True):
            check_remote_policies_shared(each.program, space)
            settings = dict.fromkeys(SETTINGS) | files.settings.of(space_of(each.program.declaration.cls))
            builds[space] = _Build(as_save(each.bundle, number), each.program, settings)
        return builds

    def _deploy(self, consent: str = "") -> None:
        """Deploy the waiting save, unless the documents cannot follow it or it needs another consent."""
        builds = self._waiting
        self._checked_at = self.revision()
        try:
            effects = [each for space, build in builds.items() for each in check_save(self._node, space, build.program)]
            if effects:
                Plan.of({space: build.program.code_hash for space, build in builds.items()}, effects).check(consent)
        except ConsentRequired as error:
            self.status = Status(State.NEEDS_CONSENT, "\n".join(each.text for each in effects), error.details["digest"])
            return
        except ClusterError as error:
            self.status = Status(State.INCOMPATIBLE, error.message)
            return

        try:
            for space, build in builds.items():
                self._node.deploy(space, build.bundle)
                self._node.configure(space, build.settings)
        except ClusterError as error:
            self._reject(error.message)
            return

        self.saves += 1
        self.spaces = list(builds)
        self.programs |= {space: build.program for space, build in builds.items()}
        self._waiting = {}
        for space in builds:
            self._node.upgrade_all(space)
        failed = self._failed_upgrades()
        self.status = Status(State.UPGRADE_FAILED if failed else State.DEPLOYED, failed)

    def _failed_upgrades(self) -> str:
        """Describe the documents that the deployed code has failed to upgrade."""
        reasons = {failure.document: failure.traceback for failure in self._node.failures}
        documents = [each for space in self.spaces for each in self._node.documents_of(space)]
        failed = [each for each in documents if self._node.document(each).upgrade_failed]
        return "\n".join(describe_failure(each, reasons.get(each, "")) for each in failed)

    def revision(self) -> str:
        """Return a value that changes whenever a document is created, runs a command or ends."""
        lives = [live for replica in self._node.core.replicas.values() for live in replica.cache.living_metadata()]
        return str(hash(frozenset((live.id, live.position) for live in lives if live.id.space in self.programs)))

    def code(self) -> dict[str, Any]:
        """Return the deployment status as JSON.

        `spaces` has the schema of each document class, and `schema` that of the first.
        """
        schemas = {space: self.programs[space].declared_schema() for space in self.spaces}
        return {
            "path": str(self._path),
            "saves": self.saves,
            "schema": next(iter(schemas.values()), None),
            "spaces": schemas,
            "inherited": {space: inherited_members(self.programs[space].declaration) for space in self.spaces},
            "state": self.status.state.value,
            "summary": SUMMARIES[self.status.state],
            "findings": self.status.findings,
            "pending_plan": self.status.plan,
            "needs_fresh_start": self.status.state is State.INCOMPATIBLE,
        }
