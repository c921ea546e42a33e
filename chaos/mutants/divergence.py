"""Mutants in the detection and repair of diverged replicas."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import ONE_DIVERGES
from cluster.node.core.divergence import detector
from cluster.node.core.divergence.comparison import ShardComparison
from cluster.node.core.divergence.follower import FollowerComparer
from cluster.node.core.divergence.new_epoch import EpochPlan
from cluster.shard import divergence

MUTANTS, mutant = collector()


@mutant("a leader assumes that the checksums of all followers equal its own", ONE_DIVERGES)
def sums_not_compared(patch: Patch) -> None:
    patch.set(ShardComparison, "differs_since", lambda state, item, digest: None)


@mutant("a document freezes although two of three replicas agree", ONE_DIVERGES)
def frozen_despite_a_majority(patch: Patch) -> None:
    patch.set(divergence, "majority_chain", lambda chains, voters: None)


@mutant("an outvoted replica does not adopt the majority's checkpoint", ONE_DIVERGES)
def verdict_ignored(patch: Patch) -> None:
    patch.set(FollowerComparer, "_take_over", lambda follower, replica, verdict, turn: None)


@mutant("a document continues in the epoch in which one of its replicas was outvoted", ONE_DIVERGES)
def healed_in_the_same_epoch(patch: Patch) -> None:
    patch.set(detector, "plan_epoch", lambda replica, report, answers, right: EpochPlan())
