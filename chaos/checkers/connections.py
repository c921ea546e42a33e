"""Checks the connect and disconnect notifications that documents receive.

A document is notified once when a connection opens and once when it closes. At the end of a run, its connections are exactly
those of the clients that watch it. The document's code records the notifications, and the runtime's own list must match that
record.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Failure

SPACE = "lobby"
REFUSALS = ("HANDLER_REFUSED",)
"""The reasons with which the code of a `lobby` document may end a watch."""


def may_end_so(name: Name, failure: Failure, *, own: bool) -> bool:
    """Whether the document's own code refused the watch. own: whether the document is built in rather than an author's."""
    if not own:
        return failure.reason in (*REFUSALS, "PERMISSION_DENIED")
    return name[0] == SPACE and failure.reason in REFUSALS


class Connections(WorkloadChecker):
    """A checker that verifies that a document is notified exactly once of each viewer's connect and disconnect."""

    def ended(self, client: str, watch: int, failure: Failure) -> None:
        if failure.reason in REFUSALS:
            self.world.marks["connects_refused"] += 1

    def behind(self) -> list[str]:
        """Documents whose list of viewers is not up to date."""
        views = {name: view for name, view in self.world.final_views().items() if name[0] == SPACE}
        watching: dict[Name, Counter[str]] = {name: Counter() for name in views}
        for client in self.world.clients:
            for name in client.watching:
                if name in watching:
                    watching[name][client.principal] += 1
        late = []
        for name, view in views.items():
            here = Counter(view["here"].values())
            if here != watching[name]:
                late.append(
                    f"{'/'.join(name)} records the connections {dict(here)}, but its watchers are {dict(watching[name])}"
                )
        return late

    def finished(self) -> None:
        for name, view in self.world.final_views().items():
            if name[0] == SPACE:
                self._check_alternation(name, view)
        for node in self.world.running():
            for shard, replica in node.core.replicas.items():
                for name in self.world.documents_of(shard) if replica.serves else ():
                    live = replica.cache.peek(*name) if name[0] == SPACE else None
                    if live is None or live.instance is None:
                        continue
                    known = {connection: str(who) for connection, who in (live.instance.connections or {}).items()}
                    shown = self.world.final_views()[name]["here"]
                    if known != shown:
                        raise Violation(
                            "connections",
                            f"{'/'.join(name)} stores the connections {known}, but its handlers were notified of {shown}",
                        )

    def _check_alternation(self, name: Name, view: Any) -> None:
        there: set[str] = set()
        for event in view["heard"]:
            comes, connection = event[0] == "+", event[1:]
            if comes == (connection in there):
                what = "connected while already connected" if comes else "disconnected while not connected"
                raise Violation("connections", f"{'/'.join(name)}: {connection} {what}: {view['heard']}")
            there ^= {connection}
            self.world.marks["connects_told" if comes else "disconnects_told"] += 1
        if there != set(view["here"]):
            raise Violation(
                "connections",
                f"{'/'.join(name)}: {view['here']} are connected, but the connect and disconnect events leave {there}",
            )
