"""Mutants of the model behind `moot status`, and of its remedies."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import in_episode
from cluster.node.admin.shards import replays
from cluster.tools.rpc.rows import Row
from cluster.tools.status import blocked_shards, model, verdict
from cluster.tools.status.model import ClusterModel

MUTANTS, mutant = collector()
CHECKER = "diagnoses"


@mutant("the failure table ignores shards that are down already", in_episode("status-without-majority"), checker=CHECKER)
def stopped_shards_stay_available(patch: Patch) -> None:
    def row(cluster: ClusterModel, reported: Row) -> Row:
        stops = list(cluster.tolerance.without(reported["nodes"]))
        return {**real(cluster, reported), "shards_stopped": stops, "may_be_lost": not stops}

    real = patch.set(verdict, "_domain_row", row)


@mutant("a decommission is recommended without a quorum", in_episode("status-without-majority"), checker=CHECKER)
def decommission_without_quorum(patch: Patch) -> None:
    patch.set(ClusterModel, "can_change_members", property(lambda cluster: True))
    patch.set(ClusterModel, "lacks_nodes_without", lambda cluster, leaving: False)


@mutant("a decommission is recommended although no node can take over", in_episode("status-without-node"), checker=CHECKER)
def decommission_without_spare_node(patch: Patch) -> None:
    patch.set(ClusterModel, "lacks_nodes_without", lambda cluster, leaving: False)


@mutant("the recommended recovery omits the archive", in_episode("status-with-newer-archive"), checker="losses")
def recovery_advised_without_archive(patch: Patch) -> None:
    patch.set(model, "_archive_options", lambda archive: "")


@mutant("a full disk is reported by its symptoms", in_episode("status-with-full-disk"), checker=CHECKER)
def full_disk_overlooked(patch: Patch) -> None:
    patch.set(model, "_is_full", lambda row: False)


@mutant("copies on one host count as protection against its loss", in_episode("status-of-one-host"), checker=CHECKER)
def shared_host_overlooked(patch: Patch) -> None:
    patch.set(ClusterModel, "vital_hosts", property(lambda cluster: []))


@mutant("a replaying shard counts as available", in_episode("status-during-replay"), checker=CHECKER)
def replay_overlooked(patch: Patch) -> None:
    patch.set(replays, "_is_old", lambda replica, index, started_ms: False)


@mutant("a restore is recommended although a learner is intact", in_episode("corrupt-voter-beside-learners"), checker=CHECKER)
def learner_overlooked(patch: Patch) -> None:
    patch.set(blocked_shards, "_remedy", lambda *_: "")
