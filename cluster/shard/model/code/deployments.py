"""The ordered deployments of a space, and the rules for which code a document upgrades to next.

A document is upgraded one deployment at a time, so each version's upgrade hook sees the state that it was written for.
Rolled-back deployments are skipped. A deployment's plan selects keys, and all other documents keep their code.

Invariant: a document's next code is always from a later deployment than its current code, so upgrading terminates. Apply never
reads this data, because the leader puts its decision into the command.
"""

from __future__ import annotations

from hashlib import blake2b

from msgspec import Struct
from msgspec.structs import astuple, replace

DEPLOYMENTS_KEPT_MAX = 128
"""The number of deployments retained per space. For documents with older code, see `cluster.shard.model.code.unlisted_code`."""
PLAN_KEYS_MAX = 256
RECENT_CODES_MAX = 10
"""The number of replaced versions whose assets stay available to open pages."""


class Plan(Struct, frozen=True, array_like=True):
    """A rollout plan, which selects the documents that receive a deployment: by key, by key prefix or by percentage.

    percent: the percentage of documents to select. Raising it never deselects a document, because each key has a fixed bucket
    from 0 to 99.
    """

    keys: tuple[str, ...] = ()
    prefix: str = ""
    percent: int = 100

    @property
    def selects_all(self) -> bool:
        """Whether the plan selects all documents."""
        return not self.keys and not self.prefix and self.percent >= 100

    def includes(self, space: str, key: str) -> bool:
        """Whether the plan selects this document."""
        if self.keys:
            return key in self.keys
        if not key.startswith(self.prefix):
            return False
        return self.percent >= 100 or bucket(space, key) < self.percent


def bucket(space: str, key: str) -> int:
    """Return a key's rollout bucket, from 0 to 99. Keys are distributed evenly, independently of their shards."""
    digest = blake2b(f"{space}/{key}".encode(), digest_size=8, person=b"moot.plan").digest()
    return int.from_bytes(digest, "big") % 100


class Deployment(Struct, frozen=True, array_like=True):
    """One deployed version of a space's code, with its rollout plan.

    withdrawn: whether it was rolled back, so that documents skip it.
    returns: if this deployment is a rollback, whether documents that already run the rolled-back code are downgraded to it. A
    document that would need an upgrade hook for the downgrade waits for a later deployment instead.
    cancels: whether those documents lose the pending work that this code cannot take over.
    batch: shared by the deployments with which one command has changed the spaces of a project, and otherwise empty.
    """

    code_hash: bytes
    version: int
    deployed_by: str
    deployed_ms: int
    plan: Plan = Plan()
    withdrawn: bool = False
    returns: bool = True
    cancels: bool = False
    batch: str = ""


_FIELDS_BEFORE_BATCHES = Deployment.__struct_fields__.index("cancels")


class Space(Struct, frozen=True, array_like=True):
    """A space and the history of its code deployments.

    code_hash: the code of the latest deployment.
    deployments: incremented by each deployment, rollback and retry. A failed upgrade is retried once this counter has
    increased.
    timeline: the deployments, oldest first.
    """

    name: str
    code_hash: bytes
    deployments: int
    deployed_by: str
    deployed_ms: int
    timeline: tuple[Deployment, ...] = ()

    @property
    def all_deployments(self) -> tuple[Deployment, ...]:
        """The deployments, oldest first. A space that was stored before timelines existed has a single one."""
        return self.timeline or (Deployment(self.code_hash, 0, self.deployed_by, self.deployed_ms),)

    @property
    def is_rolled_back(self) -> bool:
        """Whether the latest change of the code was a rollback."""
        return any(each.withdrawn for each in self.timeline[-2:])

    @property
    def served_codes(self) -> list[bytes]:
        """The code hashes of the deployments that are neither withdrawn nor replaced for all keys, newest first."""
        codes = []
        for deployment in reversed(self.all_deployments):
            if not deployment.withdrawn:
                codes.append(deployment.code_hash)
                if deployment.plan.selects_all:
                    break
        return codes

    def code_for(self, key: str) -> bytes:
        """Return the code for a new document, from the latest deployment whose plan includes its key."""
        deployments = self.all_deployments
        return deployments[self._newest(key)].code_hash

    def codes_for(self, key: str) -> list[bytes]:
        """Return the candidate code hashes for a new document: that of `code_for` first, then older ones."""
        standing = [deployment for deployment in self.all_deployments if not deployment.withdrawn]
        fitting = [deployment for deployment in standing if deployment.plan.includes(self.name, key)]
        return [deployment.code_hash for deployment in reversed(fitting or standing[:1])]

    def recent_codes(self, key: str) -> list[bytes]:
        """Return the last code hashes that a key had before its current one, newest first, even if they were rolled back."""
        current = self.code_for(key)
        codes = (each.code_hash for each in reversed(self.all_deployments) if each.plan.includes(self.name, key))
        return [code for code in dict.fromkeys(codes) if code != current][:RECENT_CODES_MAX]

    def _newest(self, key: str) -> int:
        """Return the place of the latest standing deployment that selects a key, or else of the oldest standing one."""
        deployments = self.all_deployments
        place = len(deployments)
        for deployment in reversed(deployments):
            place -= 1
            if not deployment.withdrawn and deployment.plan.includes(self.name, key):
                return place
        return [deployment.withdrawn for deployment in deployments].index(False)

    def _place_of(self, code_hash: bytes) -> int:
        """Return the place of the latest deployment of this code, or -1. Most documents run recent code."""
        deployments = self.all_deployments
        place = len(deployments) - 1
        while place >= 0 and deployments[place].code_hash != code_hash:
            place -= 1
        return place

    def next_code(self, key: str, code_hash: bytes, *, directly: bool = False) -> bytes | None:
        """Return the code that a document with `code_hash` upgrades to next.

        Return None if the document is up to date, or if its code is not in the timeline (see `entry_points`).

        directly: skip to the latest deployment, because an intermediate one has failed.
        """
        deployments = self.all_deployments
        here = self._place_of(code_hash)
        if not 0 <= here < len(deployments) - 1:
            return None
        newest = self._newest(key)
        back = deployments[here].withdrawn
        first = newest if directly else here + 1
        for index in range(first, newest + 1):
            deployment = deployments[index]
            if index > here and not deployment.withdrawn and (deployment.returns or not back):
                return deployment.code_hash if deployment.code_hash != code_hash else None
        return None

    def cancels_work(self, code_hash: bytes) -> bool:
        """Whether a rollback cancels the pending work that keeps a document with this code from reverting."""
        cancels = False
        for each in reversed(self.all_deployments):
            if each.code_hash == code_hash:
                return each.withdrawn and cancels
            if not each.withdrawn and each.returns:
                cancels = each.cancels
        return False

    def codes_after(self, code_hash: bytes, key: str | None) -> list[bytes]:
        """Return the code that a document with listed code may yet pass through. A key of None stands for any document."""
        deployments = self.all_deployments
        here = self._place_of(code_hash)
        assert here >= 0, "the code is listed"
        end = len(deployments)
        if key is not None:
            end = self._newest(key) + 1
        return [deployment.code_hash for deployment in deployments[here + 1 : end] if not deployment.withdrawn]

    def predecessors(self, code_hash: bytes) -> list[bytes]:
        """Return the code that would upgrade directly to `code_hash` if that were deployed to all documents."""
        after = self.with_deployment(Deployment(code_hash, self.version_max + 1, "", 0, Plan()))
        codes = dict.fromkeys(each.code_hash for each in self.all_deployments)
        return [each for each in codes if after.next_code("", each) == code_hash]

    def lists(self, code_hash: bytes) -> bool:
        """Whether the timeline has a deployment of this code."""
        return self._place_of(code_hash) >= 0

    def has_withdrawn(self, code_hash: bytes) -> bool:
        """Whether the latest deployment of this code was rolled back."""
        here = self._place_of(code_hash)
        return here >= 0 and self.all_deployments[here].withdrawn

    def entry_points(self, key: str, version: int, recovered_ms: int) -> list[bytes]:
        """Return the code that a document with unlisted code of `version` may upgrade to, in order of preference.

        The candidates are the last deployment of that version, the first of a higher one, and the latest. The same version
        qualifies only if the timeline is full and began after `recovered_ms`, because a lost deployment may be newer otherwise.
        """
        deployments = self.all_deployments
        standing = [each for each in deployments[: self._newest(key) + 1] if not each.withdrawn]
        same_qualifies = len(deployments) >= DEPLOYMENTS_KEPT_MAX and deployments[0].deployed_ms > recovered_ms
        lowest = version if same_qualifies else version + 1
        if standing[-1].version < lowest or not standing[-1].plan.includes(self.name, key):
            return []
        same = [each for each in standing if lowest <= each.version <= version]
        higher = [each for each in standing if each.version > version]
        return [each.code_hash for each in (*same[-1:], *higher[:1], standing[-1])]

    def with_deployment(self, deployment: Deployment) -> Space:
        """Return the space with one more deployment. If the latest deployment has the same code, only its plan is replaced."""
        deployments = self.all_deployments
        if deployments[-1].code_hash == deployment.code_hash and not deployments[-1].withdrawn:
            deployments = deployments[:-1]
        timeline = (*deployments, deployment)[-DEPLOYMENTS_KEPT_MAX:]
        head = (self.name, deployment.code_hash, self.deployments + 1, deployment.deployed_by, deployment.deployed_ms)
        return Space(*head, timeline)

    def behind(self) -> Deployment | None:
        """Return the target of a rollback: the latest deployment that has different code and has not been withdrawn."""
        standing = [deployment for deployment in self.all_deployments if not deployment.withdrawn]
        codes = [deployment for deployment in standing if deployment.code_hash != standing[-1].code_hash]
        return codes[-1] if codes else None

    def rolled_back(self, by: str, now_ms: int, *, returns: bool, cancels: bool = False) -> Space:
        """Return the space with its latest code withdrawn and the previous code redeployed to all documents.

        Raises ValueError if there is no previous code.
        """
        before = self.behind()
        if before is None:
            raise ValueError(f"space {self.name} has no earlier deployment to go back to")
        timeline = list(self.all_deployments)
        last = max(index for index, each in enumerate(timeline) if each.code_hash == before.code_hash and not each.withdrawn)
        for index in range(last + 1, len(timeline)):
            timeline[index] = replace(timeline[index], withdrawn=True, returns=True, cancels=False)
        again = Deployment(before.code_hash, before.version, by, now_ms, Plan(), False, returns, cancels)
        kept = tuple([*timeline, again][-DEPLOYMENTS_KEPT_MAX:])
        return Space(self.name, before.code_hash, self.deployments + 1, by, now_ms, kept)

    def with_retry(self) -> Space:
        """Return the space with its counter incremented, so that failed upgrades are retried."""
        return Space(self.name, self.code_hash, self.deployments + 1, self.deployed_by, self.deployed_ms, self.timeline)

    def as_before_batches(self) -> tuple[object, ...]:
        """Return the space as it is encoded before log version 9, whose deployments end with `returns`."""
        return (*astuple(self)[:-1], [astuple(each)[:_FIELDS_BEFORE_BATCHES] for each in self.timeline])

    @property
    def version_max(self) -> int:
        """The highest version that was ever deployed."""
        return max(deployment.version for deployment in self.all_deployments)


def space_of(name: str, deployment: Deployment) -> Space:
    """Return a new space with its first deployment."""
    return Space(name, deployment.code_hash, 1, deployment.deployed_by, deployment.deployed_ms, (deployment,))
