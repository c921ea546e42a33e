"""Derives the verdict of `moot status` and the dashboard from the model: the state, its summary and the failure table."""

from __future__ import annotations

from collections.abc import Sequence

from cluster.foundation.humanize import counted, natural_order, numbers
from cluster.shard.placement.domains import Labels
from cluster.tools.rpc.rows import Row
from cluster.tools.status.finding import Finding
from cluster.tools.status.findings import SLOW, findings
from cluster.tools.status.model import ClusterModel


def diagnose(data: Row, now_ms: int, *, whole: bool) -> Row:
    """Return the facts in `data` with everything that derives from them: the output of `moot status --json`.

    now_ms: Unix time.
    whole: whether a node sees all nodes alive, and every shard with a leader and all of its replicas.
    """
    model = ClusterModel(data)
    found = findings(model, now_ms)

    placement = data["placement"]
    known = placement is not None and (
        not placement["automatic"]
        or (bool(placement["nodes"]) and not any(each["state"] == "unknown" for each in placement["shards"]))
    )
    wrong = {each["about"] for each in found if each["severity"] == "error"}
    state = "degraded" if not whole or wrong else "healthy" if known else "unknown"
    is_complete = not (model.lacks_copies or data.get("index_builds"))

    return {
        "state": state,
        "healthy": state == "healthy",
        "settled": whole and known and wrong <= {SLOW} and _is_done(placement) and is_complete,
        "summary": _summary(model, state, found),
        "tolerance": _tolerance(model),
        **data,
        "shards_without_quorum": sorted(model.without_quorum),
        "shards_unavailable": sorted(model.unavailable),
        "failures_tolerated": model.failures_tolerated,
        "copies": model.copies,
        "shards_short_of_voters": sorted(model.short_of_voters),
        "failure_domains": _failure_domains(model),
        "findings": found,
    }


def _is_done(placement: Row) -> bool:
    """Return whether no replica is moving and no automatic move is known to be pending."""
    return bool(placement["settled"] or placement["frozen"] or not placement["automatic"])


def _summary(model: ClusterModel, state: str, found: Sequence[Finding]) -> str:
    """Return the verdict as a sentence."""
    if count := len(model.unavailable):
        is_all = count >= model.data["shards_total"] + len(model.unmapped)
        return "No shard is available" if is_all else f"{counted(count, 'shard is', 'shards are')} unavailable"
    if state == "healthy":
        warnings = sum(each["severity"] == "warning" for each in found)
        return "The cluster is healthy" + (f", with {counted(warnings, 'warning')}" if warnings else "")
    return "Not every shard has reported yet" if state == "unknown" else "All shards are available, but there are problems"


def _tolerance(model: ClusterModel) -> str:
    """Describe what the cluster survives, or what it has already lost."""
    if model.unavailable:
        what = "without quorum" if model.unavailable == model.without_quorum else "unavailable"
        return f"{numbers(sorted(model.unavailable))} {what}"
    count = model.failures_tolerated
    text = f"survives {counted(count, 'more failure') if count else 'no more failures'}"
    if count and model.is_local:
        text += ", but not the loss of its machine"
    elif count and (vital := model.vital_hosts):
        text += f", but not the loss of host {' or '.join(vital)}"
    if model.data.get("replicas_incomplete") and model.lacks_copies:
        text += f"; {model.copies} of {model.data['copies_wanted']} copies complete"
    return text


def _failure_domains(model: ClusterModel) -> list[Row]:
    """Return the rows from the widest domains to the narrowest."""
    rows = [_domain_row(model, row) for row in model.data["failure_domains"]]
    return sorted(rows, key=lambda row: (Labels._fields.index(row["label"]), natural_order(row["name"])))


def _domain_row(model: ClusterModel, reported: Row) -> Row:
    """Complete a node's report on a failure domain. The node does not know the faults of replicas on other nodes."""
    nodes = sorted(reported["nodes"], key=natural_order)
    stops = reported["shards_stopped"]
    why = reported["why"]
    tolerated = reported["failures_tolerated"]
    if model.voters:
        loss = model.tolerance.loss(reported["name"], nodes)
        stops = list(loss.stops)
        why = loss.why or None
        tolerated = loss.failures_tolerated

    last_copies = sorted(model.last_copies_on(set(nodes)))
    impacts = [f"{numbers(sorted(model.unavailable))} would remain unavailable"] if model.unavailable else []
    if further := [shard for shard in stops if shard not in model.unavailable]:
        example = f"for shard {stops[0]}, " if len(stops) > 1 else ""
        impacts.append(f"{numbers(further)} would stop" + ("" if model.unavailable else f": {example}{why}"))
    if last_copies:
        impacts.append(f"no complete copy of {numbers(last_copies)} would be left")
    elif further and tolerated and not model.unavailable:
        impacts.append(f"{tolerated} of its nodes may fail")

    return reported | {
        "nodes": nodes,
        "shards_stopped": sorted(model.unavailable.union(stops)),
        "why": why,
        "failures_tolerated": tolerated,
        "may_be_lost": not impacts,
        "impact": "; ".join(impacts) or "all shards stay available",
    }
