"""Records which spaces decide on access for other documents: through a role, a scope, or a link that a policy reads.

A document names its decider only by a key, so whoever created that key again would decide for it. The key of a deleted document
in such a space is therefore *retired*: leaders pin creations to unused keys (`cluster.shard.apply.run`), and keep the
tombstone.

Invariant: a pair stays until one of its spaces is deleted, because documents can keep earlier code, or return to it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import UNSET, UnsetType

from cluster.documents.deploy.bundle import format_of
from cluster.documents.runtime import Program
from cluster.shard.model.cluster_metadata import Deciders

DECIDERS_MAX: Final = 256
"""The number of spaces that may decide for one space, which bounds the cluster metadata."""
_FORMAT_MIN: Final = 9
"""Nodes of release 0.8 may apply the deployment of an earlier format, and would reject the list."""


def named_by(program: Program, bundle: bytes, space: str) -> tuple[str, ...] | UnsetType:
    """Return the deciders that the leader adds to a deployment in this space."""
    if format_of(bundle) < _FORMAT_MIN:
        return UNSET
    return tuple(sorted({each or space for each in program.deciding_spaces})) or UNSET


def record(deciders: Deciders, space: str, named: Iterable[str]) -> Deciders:
    """Return the pairs after a deployment. Raises ValueError."""
    pairs = {*deciders, *((space, decider) for decider in named)}
    if sum(asking == space for asking, _ in pairs) > DECIDERS_MAX:
        raise ValueError(f"the policies and links of at most {DECIDERS_MAX} spaces can decide on access to one space")
    return tuple(sorted(pairs))
