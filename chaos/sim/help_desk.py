"""A help desk, whose tickets use the policy of an organization in another shard (`chaos/documents/tickets.py`).

During the faults, a manager appoints and removes agents, updates the tickets and moves them between organizations. The agents
watch, read, write, create tickets and answer asks, whether they may or not. `chaos.checkers.verdicts` checks what they get.

After the faults, every page must show exactly what its agent may see. The pages then close, and no permit may remain.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.checkers.observer import Observer
from chaos.checkers.verdicts import ORGS, TICKETS
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import SessionClient
from chaos.sim.operator import OperatorTask
from chaos.sim.slow_views import LEADS, PLODDERS, Bystander
from cluster.documents.state import apply_patch
from cluster.errors import AskClosed, DocumentExists, HandlerRefused, PermissionDenied
from cluster.foundation.session.client_events import (
    Answered,
    ArgumentsRefused,
    Changed,
    Intent,
    Submitted,
    WatchClosed,
    WatchEnded,
    WatchOpened,
)
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

SHARE: Final = 0.12
"""Share of the seeds with a help desk, among those that can have one."""
MANAGER: Final = "manager@sim"
VETERAN: Final = "veteran@sim"
"""An agent of every organization, at all times."""
STRANGER: Final = "stranger@sim"
"""An agent of no organization, at any time."""
TEMPS: Final = ("temp0@sim", "temp1@sim")
"""The agents who are appointed and removed."""
FIRST_NUMBER: Final = 800
"""The first client number of the agents."""
FIRST_BYSTANDER: Final = 810
UPDATE_EVERY_MS: Final = 150.0
ACT_EVERY_MS: Final = 90.0
ASK_EVERY_MS: Final = 700.0
ANSWER_WITHIN_MS: Final = 2_500.0
SETUP_MS: Final = 30_000.0
_DENIALS: Final = (PermissionDenied.reason, HandlerRefused.reason)


@dataclass(slots=True)
class _Ticket:
    """A ticket after the manager's latest update."""

    org: str
    is_open: bool
    number: int = 0


@dataclass(slots=True)
class _Page:
    """An agent's watch of a ticket."""

    key: str
    opened_ms: float
    view: Any = None
    place: tuple[int, int] = (0, 0)


def _check_failure(world: World, who: str, what: str, failure: Failure) -> None:
    """Check that an agent's operation was denied, or failed because of a fault."""
    if failure.reason in _DENIALS:
        world.verdicts.denied(who, what)
    elif not failure.retryable and failure.applied != "unknown":
        raise Violation("verdicts", f"{what} failed for {who}: {failure}")


class _Agent(SessionClient):
    """A client session that reports its views, replies and denials to the checker."""

    def __init__(self, world: World, number: int, principal: str) -> None:
        super().__init__(world, FIRST_NUMBER + number)
        self.principal = principal
        self.pages: dict[int, _Page] = {}
        self.pending: dict[int, tuple[Intent, float]] = {}
        """The operations without a reply, with the times at which they began."""

    def page_of(self, key: str) -> _Page | None:
        return self.pages.get(self.watching.get((TICKETS, key), 0))

    def open_page(self, key: str) -> None:
        if self.page_of(key) is None:
            self._ticket += 1
            self.watching[TICKETS, key] = self._ticket
            self.pages[self._ticket] = _Page(key, self.world.now_ms)
            self._step(WatchOpened(self._ticket, TICKETS, key))

    def close_page(self, key: str) -> None:
        if self.page_of(key) is not None:
            watch = self.watching.pop((TICKETS, key))
            del self.pages[watch]
            self._step(WatchClosed(watch))

    def request(self, kind: Kind, key: str, channel: str = "", **arguments: object) -> None:
        self._ticket += 1
        payload = b"" if kind is Kind.READ else msgspec.json.encode(arguments)
        intent = Intent(self._ticket, kind, TICKETS, key, channel, payload)
        self.pending[self._ticket] = (intent, self.world.now_ms)
        self._step(Submitted([intent]))

    def _on_happened(self, happened: list[Answered | Changed | ArgumentsRefused | WatchEnded]) -> None:
        for each in happened:
            if isinstance(each, Answered):
                self._answered(*self.pending.pop(each.ticket), each.reply)
            elif isinstance(each, Changed):
                self._changed(self.pages[each.watch], each.delta)
                self.world.after(
                    self.world.scenario.limits.consume_ms, "call", self._consume, each.watch, each.delta.credit_bytes
                )
            elif isinstance(each, WatchEnded):
                self._ended(self.pages.pop(each.watch), each.failure)

    def _answered(self, intent: Intent, began_ms: float, reply: Reply) -> None:
        checker = self.world.verdicts
        what = f"{intent.channel or Kind(intent.kind).name.lower()} at {intent.key}"
        if reply.failure is not None:
            _check_failure(self.world, self.principal, what, reply.failure)
        elif intent.kind == Kind.READ:
            checker.shown(self.principal, intent.key, msgspec.json.decode(reply.payload), began_ms)
        elif intent.kind == Kind.CREATE:
            checker.admitted(self.principal, msgspec.json.decode(intent.payload)["org"], began_ms, f"ran {what}")
            self.world.marks["verdicts_of_creations"] += 1
        elif org := msgspec.json.decode(reply.payload):
            checker.admitted(self.principal, org, began_ms, f"ran {what}")
        else:
            checker.denied(self.principal, what)

    def _changed(self, page: _Page, delta: Delta) -> None:
        place = (delta.epoch, delta.index)
        if place < page.place or not (delta.reset or page.place == (delta.from_epoch, delta.from_index)):
            raise Violation("watches", f"{self.principal} is at {page.place} of {page.key}, but received {delta}")
        if delta.reset and place == page.place:
            self.world.marks["verdicts_restarted_watches"] += 1
        body = msgspec.json.decode(delta.body)
        page.view = body if delta.reset else apply_patch(page.view, body)
        page.place = place
        self.world.verdicts.shown(self.principal, page.key, page.view, page.opened_ms)

    def _ended(self, page: _Page, failure: Failure) -> None:
        del self.watching[TICKETS, page.key]
        if failure.reason != PermissionDenied.reason:
            raise Violation("watches", f"{self.principal}'s watch of {page.key} ended with {failure}")
        self.world.verdicts.denied(self.principal, f"a watch of {page.key}")
        if page.view is not None:
            self.world.marks["verdicts_ended_watches"] += 1


class HelpDesk(Observer):
    """A simulated manager and her agents."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.help_desk
        self._source = world.streams.named("help desk")
        self._numbers = count(1)
        self._agents: list[_Agent] = []
        self._bystanders: list[Bystander] = []
        self._rosters: dict[str, frozenset[str]] = {}
        self._tickets: dict[str, _Ticket] = {}
        self._waiting = 0
        """The number of answers and commands of the manager that have no reply."""
        self.has_begun = False
        self._is_closed = False

    def open(self) -> None:
        """Create an organization in each of two shards and tickets in the other, and open all pages. Part of the warm-up."""
        world = self.world
        self._separate_leaders()
        orgs = [self._key_in(ORGS, shard, "org") for shard in (1, 2)]
        for org in orgs:
            self._command(Kind.CREATE, ORGS, org, "", {"scans": world.scenario.slow_views})
        first = self._source.randrange(2)
        for number, is_open in enumerate((False, True, self._source.random() < 0.5)):
            side = (first + number) % 2
            key = self._key_in(TICKETS, 2 - side, f"t{number}.")
            self._tickets[key] = _Ticket(orgs[side], is_open)
            self._command(Kind.CREATE, TICKETS, key, "", {"org": orgs[side], "is_open": is_open})
        self._await_replies()
        for org in orgs:
            self._employ(org, frozenset((VETERAN, *TEMPS, *PLODDERS)))
        self._await_replies()

        if world.scenario.slow_views:
            self._add_bystanders(LEADS, ORGS, orgs)
            self._add_bystanders(PLODDERS, TICKETS, list(self._tickets))
            self._await(lambda: not any(each.unseen for each in self._bystanders))  # so that their permits are served first

        self._agents = [_Agent(world, number, who) for number, who in enumerate((VETERAN, STRANGER, *TEMPS))]
        for agent in self._agents:
            agent.start()
            for key in self._tickets:
                agent.open_page(key)
        if world.scenario.slow_views:  # only a permit that is open can miss a removal
            self._await(lambda: all(page.view for page in self._agents[-1].pages.values()))

    def _add_bystanders(self, principals: tuple[str, ...], space: str, keys: list[str]) -> None:
        for who in principals:
            bystander = Bystander(self.world, FIRST_BYSTANDER + len(self._bystanders), who)
            self._bystanders.append(bystander)
            bystander.start()
            for key in keys:
                bystander.watch(space, key)

    def _separate_leaders(self) -> None:
        """Try to give the two shards different leaders, because no partition comes between the shards of one node."""
        world = self.world
        if world.injector.leaders_of(1) == world.injector.leaders_of(2):
            world.operator.begin(OperatorTask(0.0, 2, 0, self._source.randrange(12), handover=True))

    def _key_in(self, space: str, shard: int, prefix: str) -> str:
        shard = min(shard, self.world.scenario.limits.shards)
        keys = (f"{prefix}{number}" for number in count())
        return next(key for key in keys if self.world.splits.shard_map.shard_of(space, key) == shard)

    def _await_replies(self) -> None:
        self._await(lambda: not self._waiting)

    def _await(self, condition: Callable[[], bool]) -> None:
        if not self.world.run_until(self.world.now_ms + SETUP_MS, condition, 5.0):
            raise Violation("liveness", f"the help desk did not open within {SETUP_MS:.0f} ms")

    def begin(self) -> None:
        self.has_begun = True
        source = self._source
        self._repeat(self._update, UPDATE_EVERY_MS)
        self._repeat(self._act, ACT_EVERY_MS)
        self._repeat(self._ask, ASK_EVERY_MS)
        self._repeat(self._move, source.choice((500.0, SAFETY_MS)))
        for org in self._rosters:
            if self.world.scenario.slow_views:
                self._employ(org, self._rosters[org])  # so that the leader expects slow views at the first removal
            # The second agent stays away for longer than the bound. The first may also come and go within it.
            self._repeat(partial(self._toggle, org, TEMPS[0]), source.choice((300.0, 2_000.0)))
            self.world.after(source.uniform(0.0, SAFETY_MS / 3), "step", partial(self._toggle, org, TEMPS[1]))

    def _repeat(self, step: Callable[[], None], mean_ms: float) -> None:
        at_ms = 0.0
        while (at_ms := at_ms + self._source.expovariate(1 / mean_ms)) < SAFETY_MS:
            self.world.after(at_ms, "step", step)

    # -- the manager -------------------------------------------------------------------------------------------------

    def _toggle(self, org: str, who: str) -> None:
        self._employ(org, self._rosters[org] ^ {who})

    def _employ(self, org: str, agents: frozenset[str]) -> None:
        number = next(self._numbers)
        self._rosters[org] = agents
        self.world.verdicts.roster_sent(org, number, agents)
        roster = {"number": number, "agents": sorted(agents)}
        self._command(Kind.SEND, ORGS, org, "employ", roster, lambda _: self.world.verdicts.roster_acknowledged(org, number))

    def _ask(self) -> None:
        """Ask someone at a ticket whose gate admits only agents. She may be removed before she answers."""
        key = self._source.choice([key for key, ticket in self._tickets.items() if not ticket.is_open])
        agent = self._source.choice(self._agents)

        def asked(reply: Reply) -> None:
            self._waiting += 1
            delay_ms = self._source.uniform(0.0, ANSWER_WITHIN_MS)
            self.world.after(delay_ms, "call", self._answer, agent.principal, key, msgspec.json.decode(reply.payload))

        self._command(Kind.SEND, TICKETS, key, "ask", {"who": agent.principal}, asked)

    def _update(self) -> None:
        self._write(self._source.choice(list(self._tickets)))

    def _move(self) -> None:
        key = self._source.choice(list(self._tickets))
        ticket = self._tickets[key]
        ticket.org = next(org for org in self._rosters if org != ticket.org)
        self.world.marks["tickets_moved"] += 1
        self._write(key)

    def _write(self, key: str) -> None:
        ticket = self._tickets[key]
        ticket.number = next(self._numbers)
        self._command(Kind.SEND, TICKETS, key, "update", {"number": ticket.number, "org": ticket.org})

    def _command(
        self,
        kind: Kind,
        space: str,
        key: str,
        channel: str,
        arguments: dict[str, Any],
        then: Callable[[Reply], None] = lambda _: None,
    ) -> None:
        """Send a command until it succeeds. It needs no idempotency key, because repeating it is harmless."""

        def answered(reply: Reply) -> None:
            if reply.failure is not None and reply.failure.reason != DocumentExists.reason:
                raise Violation("verdicts", f"the manager's {channel} {arguments} at {key} failed: {reply.failure}")
            self.world.note("managed", key, f"{channel} {arguments}")
            self._waiting -= 1
            then(reply)

        self._waiting += 1
        operation = Operation(0, kind, space, key, MANAGER, channel, msgspec.json.encode(arguments))
        self.world.call_unary(self._source, operation, answered)

    # -- the agents --------------------------------------------------------------------------------------------------

    def _act(self) -> None:
        source = self._source
        agent = source.choice(self._agents)
        key = source.choice(list(self._tickets))
        chance = source.random()
        if chance < 0.25:
            agent.request(Kind.READ, key)
        elif chance < 0.6:
            agent.request(Kind.SEND, key, source.choice(("note", "sign")))
        elif chance < 0.7:
            agent.request(Kind.CREATE, f"new{next(self._numbers)}", org=source.choice(list(self._rosters)))
        elif chance < 0.92:
            agent.open_page(key)
        elif chance < 0.96:
            agent.close_page(key)
        else:
            agent.lose_stream()

    def _answer(self, who: str, key: str, ask: str) -> None:
        began_ms = self.world.now_ms

        def answered(reply: Reply) -> None:
            self._waiting -= 1
            if reply.failure is None:
                self.world.verdicts.admitted(who, msgspec.json.decode(reply.payload), began_ms, f"answered an ask of {key}")
                self.world.marks["verdicts_of_answers"] += 1
            elif reply.failure.reason != AskClosed.reason:
                _check_failure(self.world, who, f"an answer at {key}", reply.failure)

        payload = msgspec.json.encode({"ask": ask, "value": "yes"})
        self.world.call_unary(self._source, Operation(0, Kind.ANSWER, TICKETS, key, who, payload=payload), answered)

    # -- the end -----------------------------------------------------------------------------------------------------

    def unfinished(self) -> list[str]:
        """Operations that still await a response."""
        if self._waiting:
            return [f"{self._waiting} calls of the help desk are pending"]
        return [f"unanswered for {agent.principal}: {intent}" for agent in self._agents for intent, _ in agent.pending.values()]

    def behind(self) -> list[str]:
        """Pages that do not show what they should, and then the permits that outlast them."""
        if not self._is_closed:
            wrong = [what for agent in self._agents for key in self._tickets if (what := self._check_page(agent, key))]
            if wrong:
                return wrong
            self._close()
        return [] if self.world.avoided is not None else self.world.verdicts.leaks()  # a faulty leader hears nothing

    def _check_page(self, agent: _Agent, key: str) -> str:
        """Return what is wrong with a page, if anything. Opens it if the agent has access."""
        ticket = self._tickets[key]
        is_agent = agent.principal in self._rosters[ticket.org]
        if not is_agent and not ticket.is_open:
            return "" if agent.page_of(key) is None else f"{agent.principal} still watches {key}"

        agent.open_page(key)
        page = agent.page_of(key)
        view = {} if page is None or page.view is None else page.view
        if (view.get("number"), view.get("secret")) == (ticket.number, ticket.number if is_agent else None):
            return ""
        return f"{agent.principal}, who is {'an' if is_agent else 'no'} agent, sees {view} of {key} instead of {ticket}"

    def _close(self) -> None:
        self._is_closed = True
        for bystander in self._bystanders:
            bystander.leave()
        for agent in self._agents:
            for key in self._tickets:
                agent.close_page(key)
