"""Checks in the simulator that a client's request goes before a backlog of upgrades in its own space.

Every document has a costly upgrade hook. While the leader works through them in the background, a client uses documents that
still have the old code. Each request needs one upgrade, and may wait for only a few others, however long the backlog is.
"""

from __future__ import annotations

import asyncio
import random
from functools import partial
from typing import Final, NamedTuple

from chaos.checkers.violation import Violation
from chaos.runaways import subjects
from chaos.runaways.bundles import bundle_of
from chaos.runaways.recipes import AUTHOR, SPACE, Batch, once, per_document, play, upgrade
from chaos.runaways.simulation import BUG_STEPS_MIN, Clients, Outcome
from chaos.runaways.step_cluster import Run, StepCluster
from cluster.documents.deploy.loader import BundleLoader
from cluster.foundation.session.operations import Kind

NODES: Final = 3
DOCUMENTS: Final = 60
HOOK_STEPS: Final = 2 * BUG_STEPS_MIN
KINDS: Final = (Kind.READ, Kind.SEND, Kind.WATCH)
OVERTAKEN_MAX: Final = 1
"""The upgrades of other documents that may start while a request waits, beyond those that fit into `IN_FLIGHT_MS`."""
IN_FLIGHT_MS: Final = 4 * 80.0
"""A read takes up to four rounds among the nodes. Each can meet a full window of cheap upgrades (`HandlerCost.fit`)."""

_ARM: Final = per_document(Kind.SEND, "arm")
CAUSES: Final[dict[str, tuple[Batch, ...]]] = {
    "query": (_ARM, upgrade, once(Kind.QUERY, "Totals", key="")),
    "watches": (_ARM, per_document(Kind.WATCH), upgrade),
}
"""The recipes that start upgrades which no request waits for."""


class Backlog(NamedTuple):
    """One scenario. hook_ms: the simulated duration of an upgrade."""

    cause: str
    hook_ms: float
    seed: int


def check(backlog: Backlog) -> None:
    """Run a scenario. Raises Violation if a request waits behind the backlog, or if the backlog is never finished."""
    chance = random.Random(backlog.seed)
    cluster = StepCluster(NODES, BundleLoader(), backlog.hook_ms / HOOK_STEPS)
    with cluster.metered():
        clients = _start_backlog(cluster, backlog.cause)
        for kind in chance.sample(KINDS, len(KINDS)):
            cluster.run_for(chance.uniform(0, 2 * backlog.hook_ms))
            others = _request(cluster, clients, kind, chance.choice(_outdated(clients))) - 1
            if others > OVERTAKEN_MAX + IN_FLIGHT_MS // backlog.hook_ms:
                raise Violation("backlog", f"a {kind.name.lower()} waited for the upgrades of {others} other documents")

        if not _outdated(clients):
            raise Violation("backlog", "the backlog ended before the requests did")
        cluster.run_until(lambda: _count_upgrades(clients) == DOCUMENTS, "the end of the backlog")


def measure_share(hook_ms: float, beside: Kind | None) -> float:
    """Return the share of a single node's time that upgrades get while a client sends such requests, or while none does."""
    cluster = StepCluster(1, BundleLoader(), hook_ms / HOOK_STEPS)
    with cluster.metered():
        clients = _start_backlog(cluster, "query")
        if beside is not None:
            _request(cluster, clients, beside, _ARM(1)[0].key)  # until then, the node is idle and its batches are larger
        before = _count_upgrades(clients)
        while _count_upgrades(clients) < DOCUMENTS:
            if beside is not None and _request(cluster, clients, beside, _ARM(1)[0].key) > OVERTAKEN_MAX:
                raise Violation("backlog", f"a {beside.name.lower()} waited for several batches of upgrades")
            cluster.run_for(hook_ms)
        first, *later = _upgrades(clients)[before:]  # whole periods, each an upgrade and its pause
        return len(later) * hook_ms / (later[-1].began_ms - first.began_ms)


def _start_backlog(cluster: StepCluster, cause: str) -> Clients:
    clients = Clients(cluster, partial(bundle_of, subjects.UPGRADE.python, HOOK_STEPS, padded=True))
    clients.deploy()
    asyncio.run(play(clients, CAUSES[cause], DOCUMENTS))
    cluster.run_until(lambda: _count_upgrades(clients) >= 3, "the first upgrades")
    return clients


def _request(cluster: StepCluster, clients: Clients, kind: Kind, key: str) -> int:
    """Complete one request, and return the number of upgrades that the leader has started meanwhile."""
    message = ("add", b"{}") if kind is Kind.SEND else ()
    outcomes: list[Outcome] = []
    before = _count_upgrades(clients)
    clients.submit([clients.new(kind, SPACE, key, f"other-{AUTHOR}", *message)], outcomes.append)
    cluster.run_until(lambda: bool(outcomes), "a response")
    if outcomes[0].failure is not None:
        raise Violation("backlog", f"a {kind.name.lower()} failed: {outcomes[0].failure}")
    return _count_upgrades(clients) - before


def _upgrades(clients: Clients) -> list[Run]:
    return [run for run in clients.leader.runs if run.steps >= BUG_STEPS_MIN]


def _count_upgrades(clients: Clients) -> int:
    return len(_upgrades(clients))


def _outdated(clients: Clients) -> list[str]:
    """Return the keys of the documents that have the old code on the leader."""
    core = clients.leader.core
    cache = core.replicas[core.routing.shard_of(SPACE, "")].cache
    latest = core.metadata.space(SPACE).code_hash
    return [request.key for request in _ARM(DOCUMENTS) if cache.get(SPACE, request.key).code_hash != latest]
