"""Checks that new clients can write through any gateway.

A document's horizon for evicted sessions must not be ahead of a session that is created now. Otherwise the document would
mistake a new client's first message for a retry from an evicted session, and reject it.
"""

from __future__ import annotations

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.foundation.session.identity import AHEAD_MS_MAX


class NewSessionChecker(Checker):
    """A checker that verifies that no document would reject the first message of a new session.

    A document would reject that message if it mistook the new session for an old session that was evicted from the document's
    session table.
    """

    def finished(self) -> None:
        running = list(self.world.running())
        times = {node.name: node.core.context.cluster_time.read(node.clock_ms) for node in running}
        gateway = min(times, key=lambda name: times[name])
        for node in running:
            for shard, replica in node.core.replicas.items():
                for name in self.world.documents_of(shard) if replica.serves else ():
                    live = replica.cache.peek(*name)
                    if live is not None and live.sessions.forgotten_before_ms > times[gateway] + AHEAD_MS_MAX:
                        ahead_ms = live.sessions.forgotten_before_ms - times[gateway]
                        raise Violation("newcomers", f"{'/'.join(name)} rejects new clients of {gateway} for {ahead_ms} ms")
