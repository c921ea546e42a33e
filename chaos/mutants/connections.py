"""Mutants in the connect and disconnect notifications that documents receive about their viewers."""

from __future__ import annotations

import math
from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import IMPATIENT_VIEWERS, LOBBIES, LOBBIES_AND_LOST_STREAMS, LOBBIES_BEHIND_A_BALANCER
from cluster.documents.handlers.connections import DocumentConnections, connection_of
from cluster.documents.runtime import CONNECT_CHANNEL
from cluster.ids import Principal
from cluster.node.core.clients.streams import Streams
from cluster.router.sessions.session import Session
from cluster.shard.persistence.pending_work import PendingWorkScanner
from cluster.shard.reads import connections
from cluster.shard.reads.connections import Connections
from cluster.shard.reads.fanout import Departure, Fanout
from cluster.shard.reads.presence import connection_name
from cluster.shard.reads.waiting_watches import WaitingWatches

MUTANTS, mutant = collector()


@mutant("a new leader reports the watches that it takes over as new connections", LOBBIES)
def resumed_as_another(patch: Patch) -> None:
    reported: dict[tuple[int, Any, int], Connections] = {}

    def expect(connected: DocumentConnections, channel: str, payload: bytes, sender: Principal) -> Any:
        return connection_of(payload) if channel == CONNECT_CHANNEL else original(connected, channel, payload, sender)

    def lets_in(connections: Connections, live: Any, stream: Any, operation: Any, who: Principal) -> bool:
        place = (id(connections), stream, operation.id)
        if admits(connections, live, stream, operation, who) and place not in reported:
            key = (live.id.space, live.id.key, connection_name(who, stream, operation.id, operation.session))
            connections._come(key, stream, operation.id, operation, who, live.code_hash)
            reported[place] = connections
            return False
        return place in reported

    original = patch.set(DocumentConnections, "expect", expect)
    admits = patch.set(Connections, "lets_in", lets_in)


@mutant("a new leader does not expire connections that did not resume", LOBBIES)
def nobody_looks_for_the_lost(patch: Patch) -> None:
    patch.set(
        connections,
        "PendingWorkScanner",
        lambda cache, index, first, due_ms: PendingWorkScanner(cache, index, first, due_ms=math.inf),
    )


@mutant("a watch that was closed while it was opening is opened anyway, and never ends", LOBBIES)
def left_before_it_came(patch: Patch) -> None:
    patch.set(WaitingWatches, "cancel_stream", lambda watches, stream: [])


@mutant("a watch that a client ends while it has no leader continues at its last leader", IMPATIENT_VIEWERS)
def ended_where_nobody_serves(patch: Patch) -> None:
    def end(streams: Streams, number: int, watch: Any) -> None:
        if watch.node is not None:
            original(streams, number, watch)

    original = patch.set(Streams, "_end_everywhere", end)


@mutant("a watch that a client closed while disconnected resumes after the reconnect", LOBBIES_AND_LOST_STREAMS)
def given_up_while_away(patch: Patch) -> None:
    patch.set(Session, "end_left", lambda session, left: None)


@mutant("a connection whose gateway died is dropped without notifying its document", LOBBIES)
def lost_for_good(patch: Patch) -> None:
    def close(fanout: Fanout, stream: Any, watch: int, *, lost: bool = False) -> None:
        before = list(fanout.departed)
        original(fanout, stream, watch, lost=lost)
        if lost:
            fanout.departed = before

    original = patch.set(Fanout, "close", close)


@mutant("the gateway that a client has left ends the connection that the client resumed elsewhere", LOBBIES_BEHIND_A_BALANCER)
def abandoned_watch_disconnects(patch: Patch) -> None:
    def close(fanout: Fanout, stream: Any, watch: int, *, lost: bool = False) -> None:
        name = fanout._by_watch.get((stream, watch))
        if name is not None and fanout._watched[name].told:
            fanout.departed = [*fanout.departed, Departure(name, fanout._watched[name].viewers[stream, watch].connection, lost)]
        original(fanout, stream, watch, lost=lost)

    original = patch.set(Fanout, "close", close)
