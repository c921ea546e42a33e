"""Decides about deployments, rollbacks, and retries of failed upgrades.

The node that receives a deployment compares the new code with the old one. Here is only what every replica can check from the
decisions alone: the version does not fall, and nobody else deployed in between.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from msgspec import Meta, Struct

from cluster.documents.deploy.spelling import spelt_for
from cluster.errors import InvalidBundle, InvalidRequest
from cluster.ids import KEY_BYTES_MAX
from cluster.shard.model.deployments import PLAN_KEYS_MAX, Deployment, Plan, Space, space_of

if TYPE_CHECKING:
    from cluster.shard.system.parts import DeployParts

SPACES_MAX = 10_000
ANY = -1
"""Instead of an expected number of deployments: any number."""

Key = Annotated[str, Meta(min_length=1, max_length=KEY_BYTES_MAX)]
Number = Annotated[int, Meta(ge=ANY, le=(1 << 53) - 1)]


class PlanRequest(Struct, forbid_unknown_fields=True, frozen=True):
    """See Plan."""

    keys: Annotated[tuple[Key, ...], Meta(max_length=PLAN_KEYS_MAX)] = ()
    prefix: Annotated[str, Meta(max_length=KEY_BYTES_MAX)] = ""
    percent: Annotated[int, Meta(ge=0, le=100)] = 100

    @property
    def plan(self) -> Plan:
        """The plan as it is stored."""
        return Plan(self.keys, self.prefix, self.percent)


class Deploy(Struct, forbid_unknown_fields=True, frozen=True):
    """Deploy code to a space. bundle: base64. version: as the code declares it; the leader fills it in. expected: the space's
    number of deployments when the code was compared with the old one.
    """

    space: str
    bundle: str
    plan: PlanRequest = PlanRequest()
    version: Number = 0
    expected: Number = ANY


class Rollback(Struct, forbid_unknown_fields=True, frozen=True):
    """Return to the code before the newest. returns: whether documents that have the newest code get the earlier one too."""

    space: str
    returns: bool = False
    expected: Number = ANY


class Retry(Struct, forbid_unknown_fields=True, frozen=True):
    """Try failed upgrades of documents again."""

    space: str


def deploy(
    request: Deploy | DeployParts, code_hash: bytes, before: Space | None, by: str, now_ms: int, *, rises: bool
) -> Space:
    """The space after a deployment; the same object if nothing changes. Raises InvalidBundle or InvalidRequest.

    rises: whether the version has to rise, as that of code of format 1.
    """
    deployment = Deployment(code_hash, request.version, by, now_ms, request.plan.plan)
    _check_expected(request.expected, before)
    if before is None:
        return space_of(request.space, deployment)
    newest = before.walked[-1]
    if newest.code_hash == code_hash and not newest.withdrawn:
        return before if newest.plan == deployment.plan else before.deployed(deployment)
    again = any(each.code_hash == code_hash and each.withdrawn for each in before.walked)
    if not again and request.version < before.version_max + rises:
        raise version_stands(before, request.version)
    return before.deployed(deployment)


def version_stands(space: Space, version: int, other: str = "", *, file: str = "") -> InvalidBundle:
    """The error for a version that does not rise. other: what to do if this is no new version of what the space has. file:
    where the author has written the document.
    """
    wanted = spelt_for(file, f"version={space.version_max + 1}")
    return InvalidBundle(
        f"version: the code is version {version}, and space {space.name} had version {space.version_max} already; "
        f"write {wanted}{other}",
        findings=1,
        first="version",
    )


def roll_back(request: Rollback, before: Space, by: str, now_ms: int) -> Space:
    """The space after a rollback. Raises InvalidRequest if there is no earlier code."""
    _check_expected(request.expected, before)
    try:
        return before.rolled_back(by, now_ms, returns=request.returns)
    except ValueError as error:
        raise InvalidRequest(str(error)) from None


def _check_expected(expected: int, before: Space | None) -> None:
    deployments = before.deployments if before is not None else 0
    if expected not in (ANY, deployments):
        raise InvalidRequest("somebody else deployed to this space meanwhile; deploy again")
