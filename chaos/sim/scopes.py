"""Dismisses agents who watch a scoped index and measure, while the team's leader crashes or is cut off from their gateway.

This phase follows the final checks of the other workloads, so it does not change their scenarios.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.checkers.scopes import ScopedRows
from chaos.checkers.violation import Violation
from chaos.documents import helpdesk, scoreboard
from chaos.sim.clients import SessionClient
from chaos.sim.faulty_leader import FOR_EVER_MS
from chaos.sim.purges import allows_extra_phase
from chaos.sim.randomness import Streams
from cluster.documents.deploy.bundle import from_path
from cluster.documents.state import apply_patch
from cluster.errors import PermissionDenied
from cluster.foundation.session.client_events import Answered, ArgumentsRefused, Changed, WatchClosed, WatchEnded, WatchOpened
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import NodeId
from cluster.shard.model.link_freshness import GRACE_MS

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.1
TEAM: Final = ("teams", "acme")
TICKETS: Final = ("t0", "t1", "t2", "t3")
NAMESAKE: Final = ("tickets", TEAM[1])
"""Another team's ticket. It inherits the policy and never dismisses an agent, so it must not decide."""
INDEX, PAGE = "Tickets.queue", {"where": {"team": TEAM[1]}}
MEASURES: Final = ("Scores.total", "Scores.best", "Scores.per_number")
RIVAL_SCORE: Final = -1_000
FIRST_NUMBER: Final = 700
"""The first client number of the agents."""
WATCH: Final = 1
WITHIN_MS: Final = 60_000.0


def has_scopes(scenario: Scenario) -> bool:
    """Whether a run ends with this phase."""
    return allows_extra_phase(scenario) and Streams(scenario.seed).named("scopes/whether").random() < SHARE


class _Agent(SessionClient):
    """A client session that watches the team's tickets, or a measure of its scores."""

    def __init__(self, world: World, number: int, query: str, checker: ScopedRows) -> None:
        super().__init__(world, FIRST_NUMBER + 2 * number + (query != INDEX))
        self.query = query
        self.space = "tickets" if query == INDEX else "scores"
        self.principal = f"agent{number}@sim"
        self.is_denied = False
        self._page: Any = {"rows": []}
        self._checker = checker

    def open_page(self, gateway: NodeId) -> None:
        self.move_to(gateway)
        self.start()
        self.watching[TEAM] = WATCH
        self._step(WatchOpened(WATCH, self.space, "", arguments=msgspec.json.encode(PAGE), query=self.query))

    def close_page(self) -> None:
        self.watching.clear()
        self._step(WatchClosed(WATCH))

    def sees(self, number: int) -> bool:
        """Whether the page shows this number for every ticket or score."""
        if self.query != INDEX:
            best = [{"document": key, "value": {"number": number}} for key in reversed(TICKETS)]
            results = {"total": number * len(TICKETS), "best": best, "per_number": {str(number): len(TICKETS)}}
            name = self.query.partition(".")[2]
            return bool(self._page.get("value") == {name: results[name]})
        return [row["value"]["number"] for row in self._page["rows"]] == [number] * len(TICKETS)

    def _on_happened(self, happened: list[Answered | Changed | ArgumentsRefused | WatchEnded]) -> None:
        for each in happened:
            if isinstance(each, Changed):
                body = msgspec.json.decode(each.delta.body)
                self._page = body if each.delta.reset else apply_patch(self._page, body)
                self._checker.received(self.principal, self._page)
                self.world.after(0.0, "call", self._consume, WATCH, each.delta.credit_bytes)
            elif isinstance(each, WatchEnded) and each.failure.reason == PermissionDenied.reason:
                self.is_denied = True
                self.watching.clear()
            else:
                raise Violation("scopes", f"the watch of {self.principal} ended: {each}")


class Scopes:
    """A simulated team that loses one agent during each kind of fault. A colleague shares that agent's live query."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._source = world.streams.named("scopes")
        self._checker = ScopedRows(TICKETS)

    def run(self) -> None:
        """Run the phase. Raises Violation."""
        self._world.dismiss_workloads()
        self._deploy("teams", helpdesk, "Team")
        self._deploy("tickets", helpdesk, "Ticket")
        self._deploy("scores", scoreboard, "Score")
        self._write(Kind.CREATE, TEAM)
        for key in (*TICKETS, NAMESAKE[1]):
            self._write(Kind.CREATE, ("tickets", key), team=TEAM[1] if key in TICKETS else "rival")
        for key in TICKETS:
            self._write(Kind.CREATE, ("scores", key), team=TEAM[1])
        self._write(Kind.CREATE, ("scores", "rival"), team=f"{TEAM[1]}2", number=RIVAL_SCORE)

        for number, fault in enumerate(self._source.sample(("crash", "one way", "both ways"), 3), 1):
            self._dismiss(number, fault)
        self._world.marks["scopes_revoked"] += 1

    def _dismiss(self, number: int, fault: str) -> None:
        world = self._world
        queries = (INDEX, MEASURES[number - 1])
        dismissed = [_Agent(world, 2 * number, query, self._checker) for query in queries]
        colleague = [_Agent(world, 2 * number + 1, query, self._checker) for query in queries]
        agents = dismissed + colleague
        for document in (TEAM, NAMESAKE):
            self._write(Kind.SEND, document, "appoint", agents=[dismissed[0].principal, colleague[0].principal])
        gateway = self._source.choice(world.running()).name
        for agent in agents:
            agent.open_page(world.routers.names[0] if world.routers.names and fault == "crash" else gateway)
        self._await("the first pages", lambda: all(each.sees(number - 1) for each in agents))
        world.run_until(world.now_ms + self._source.choice((0.0, 5_000.0)))  # the shard may become quiescent

        links = self._inject(fault, gateway)
        self._write(Kind.SEND, TEAM, "appoint", agents=[colleague[0].principal])
        world.run_until(world.now_ms + GRACE_MS + world.scenario.limits.election_timeout_ms)
        self._checker.revoked(dismissed[0].principal, number)
        for key in TICKETS:
            self._write(Kind.SEND, ("tickets", key), "put", number=number)
            self._write(Kind.SEND, ("scores", key), "put", number=number)
        for agent in dismissed:
            reply = self._call(
                Operation(0, Kind.QUERY, agent.space, "", agent.principal, agent.query, msgspec.json.encode(PAGE))
            )
            if reply.failure is None:
                self._checker.received(agent.principal, msgspec.json.decode(reply.payload))

        for link in links:
            world.network.mend(link)
        self._await("the denials", lambda: all(each.is_denied for each in dismissed))
        self._await("the colleague's updates", lambda: all(each.sees(number) for each in colleague))
        for agent in colleague:
            agent.close_page()

    def _inject(self, fault: str, gateway: NodeId) -> list[tuple[NodeId, NodeId]]:
        """Apply a fault to the team's leader, and return the links that it has cut."""
        world, nodes, links = self._world, self._world.running(), []
        shard = nodes[0].core.routing.shard_of(*TEAM)
        is_whole = len(nodes) == len(world.nodes) and not any(node.lost for node in nodes)  # or a quorum may need the link
        for leader in [node for node in nodes if shard in node.core.replicas and node.core.replicas[shard].leads][:1]:
            world.note("fault", leader.name, f"leads the team, which {gateway} queries: {fault}")
            if fault == "crash":
                leader.kill(self._source.random())
                leader.restart()
            elif is_whole and leader.name != gateway:
                links = [(leader.name, gateway), (gateway, leader.name)][: 1 if fault == "one way" else 2]
        for link in links:
            world.network.cut(link, FOR_EVER_MS)
        return links

    def _deploy(self, space: str, module: ModuleType, name: str) -> None:
        world, bundle = self._world, from_path(Path(f"{module.__file__}:{name}")).encode()
        world.operate("deploy", Kind.SEND, msgspec.json.encode({"space": space, "bundle": bundle}), lambda reply: None)
        self._await("the deployment", lambda: all(node.core.metadata.find_space(space) for node in world.running()))

    def _write(self, kind: Kind, name: tuple[str, str], channel: str = "", **arguments: object) -> None:
        payload, session = msgspec.json.encode(arguments), self._source.randbytes(16)
        reply = self._call(Operation(0, kind, *name, "lead@sim", channel, payload, session))
        assert reply.failure is None, reply.failure

    def _call(self, operation: Operation) -> Reply:
        replies: list[Reply] = []
        self._world.call_unary(self._source, operation, replies.append)
        self._await("a reply", lambda: bool(replies))
        return replies[0]

    def _await(self, what: str, done: Callable[[], bool]) -> None:
        if not self._world.run_until(self._world.now_ms + WITHIN_MS, done, 10.0):
            raise Violation("scopes", f"{what} did not arrive within {WITHIN_MS:.0f} ms")
