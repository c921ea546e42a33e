"""Reports the shards that have fewer voters than the replication factor, as after a restore or `moot shards replicate`.

While the cluster adds the replicas by itself, the finding is a note with the progress. Otherwise it is a warning.
"""

from __future__ import annotations

from cluster.foundation.humanize import counted, numbers
from cluster.foundation.suggestions import moot
from cluster.tools.status.finding import Finding, finding
from cluster.tools.status.model import ClusterModel

TOPIC = "copies"


def missing_replicas(model: ClusterModel) -> Finding | None:
    """Return the finding about missing replicas, or None if there are none or an outage explains them."""
    data = model.data
    count = model.voters_min
    wanted = data["copies_wanted"]
    if model.without_quorum or not model.lacks_copies or count >= wanted:
        return None

    if len(model.able | model.full) < wanted:
        if data["shards_under_replicated"]:
            return None
        verb = "is" if count == 1 else "are"
        text = f"there {verb} only {counted(count, 'copy', 'copies')} of some shards, not {wanted}"
        return finding("warning", TOPIC, text, "add nodes, and Moot replicates to them automatically: moot node invite")

    done = len(model.voters) - len(model.short_of_voters)
    verb = "has" if done == 1 else "have"
    text = f"{done} of {data['shards_total']} shards {verb} {wanted} replicas"
    if obstacle := _obstacle(model):
        cause, remedy = obstacle
        return finding("warning", TOPIC, f"{text}, and {cause}", remedy)
    return finding("note", TOPIC, text, "the cluster adds the missing replicas: moot status --wait-healthy")


def _obstacle(model: ClusterModel) -> tuple[str, str] | None:
    """Return what keeps a cluster with enough nodes from adding replicas until an operator acts, and the remedy."""
    data = model.data
    if data.get("awaits_hosts"):
        remedy = "add a node on another host: moot node invite"
        if data["alarms_held"]:
            remedy += "; or, to stay on one host: moot backup release"
        return "no more are added while all nodes share one host", remedy
    placement = data["placement"]
    if placement is None:
        return None  # it has its own finding
    if not placement["automatic"]:
        return "the setting `placement` is off", "remove that setting, and restart the nodes one at a time"
    if placement["frozen"]:
        return "placement is frozen", "moot shards thaw"
    if frozen := sorted(model.short_of_voters.intersection(placement["frozen_shards"])):
        return f"placement is frozen for {numbers(frozen)}", moot("shards thaw", frozen[0])
    if placement["standstill"]:
        return "automatic placement is paused", "moot shards why"
    return None
