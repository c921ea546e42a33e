"""The leader task that obtains the verdicts of remote policies.

Each verdict comes from a permit (`cluster.shard.reads.permit_table`). All documents of one space in this shard share a
principal's permit, so its cost depends neither on their number nor on the size of the source. The task proposes nothing.

Invariants
- A viewer's verdicts do not change during its watch. A change ends the watches at once, even if their document is busy, and
  they resume with a full view.
- A verdict is used only while its lease lasts, and at most `GRACE_MS` after its subscription was interrupted or in doubt.
- A document has a verdict only while it is among the permit's users, or while a run that began before then is paused.
- Each permit has an idle timer, unless its principal watches all of its users. The end of such a watch restarts the timer.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.documents.runtime import ADDED_CHANNEL, ADOPT_CHANNEL, Instance, RemotePolicies
from cluster.documents.verdicts import ABSTAINED, Verdict, Verdicts, guest_key, has_key, prefix_of
from cluster.errors import ClusterError, InvalidRequest, Overloaded, Unavailable
from cluster.errors.obstacles import Obstacle
from cluster.foundation.empty import NO_ITEMS
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import Name, Principal
from cluster.shard.apply.kinds import Trait, kinds_with
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.link_freshness import CHANGES_AT_ONCE, GRACE_MS, AccessChecks, Undecided, links_read_by
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage
from cluster.shard.proposals.leader_task import LeaderTask
from cluster.shard.proposals.link_guard import WAITING_MAX
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.permit_table import DENIED, PERMITS_OF_ONE_MAX, PermitTable, Subscription
from cluster.shard.reads.subscribers import SubscribeOrder
from cluster.shard.refusals import not_leader, redirect, refuse
from cluster.shard.waiting.table import WaitingTable
from cluster.shard.waiting.watches import Waiting

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

IDLE_MS: Final = 30_000.0
"""A permit without a viewer is closed after one to two such periods without use."""
EXAMINED_MAX: Final = PERMITS_OF_ONE_MAX
EXAMINED_MEAN: Final = 8
"""The number of permits that one search for an unused permit examines, at most and on average.

The maximum covers all permits of one principal. The average bounds the cost of refused requests while all are in use.
"""
_CREATES: Final = kinds_with(Trait.CREATES)


class _Question(NamedTuple):
    """What a permit decides. `space` is that of the documents that ask."""

    space: str
    source: str
    who: Principal


@dataclass(slots=True, eq=False)
class _Permit(Subscription):
    """One principal's verdict from one source.

    verdict: None until the source has decided, and again once that has expired.
    is_awaited: whether operations wait for it, which they do for at most `GRACE_MS` after it is requested or has expired.
    is_claimed: whether the last operation that used it may come back: it has had to wait, or it is a watch or an ask.
    users: the documents that were given the verdict or its absence, each with whether it was used since the last idle check.
    waiters: the documents whose operations or asks wait.
    """

    question: _Question
    verdict: Verdict | None = None
    is_awaited: bool = True
    is_claimed: bool = False
    used_ms: float = 0.0
    users: dict[Name, bool] = field(default_factory=dict)
    waiters: set[Name] = field(default_factory=set)


class RemotePolicyTask(LeaderTask):
    """Keeps the verdicts that the operations and viewers of one shard need. It is `AccessChecks.remote_policies`."""

    __slots__ = (
        "_by_principal",
        "_checks",
        "_denied",
        "_examinable",
        "_fanout",
        "_idle",
        "_now_ms",
        "_permits",
        "_queued",
        "_reconsider",
        "_released",
        "_retry",
        "_table",
        "_unarmed",
        "_untimed",
        "_watched",
        "waiting",
    )

    features = MappingProxyType({"instance.remote_policies": None})

    def __init__(
        self,
        cache: DocumentCache,
        damage: Damage,
        checks: AccessChecks,
        fanout: Fanout,
        waiting: WaitingTable,
        retry: Callable[[list[Waiting]], None],
    ) -> None:
        super().__init__(cache, damage)
        self._checks = checks
        checks.remote_policies = self
        self._fanout = fanout
        fanout.on_departure = self._on_departure
        self._retry = retry
        self._reconsider: Callable[[Name, str], None] = lambda name, principal: None
        self._now_ms = 0.0
        self.operations = []

        self._table: PermitTable[_Permit] = PermitTable(GRACE_MS)
        self._permits: OrderedDict[_Question, _Permit] = OrderedDict()
        self._denied: OrderedDict[_Question, _Permit] = OrderedDict()
        self._by_principal: dict[Principal, OrderedDict[_Question, _Permit]] = {}
        """All permits, the denied ones, and those of each principal, each in the order of eviction."""
        self._examinable = EXAMINED_MAX
        """The allowance that earlier searches for an unused permit have left."""
        self._untimed: list[_Permit] = []
        """The new permits, whose timeouts the next step starts."""
        self._idle: OrderedDict[_Permit, float] = OrderedDict()
        """When each permit has its next idle check, earliest first."""
        self._unarmed: dict[_Permit, None] = {}
        """The permits whose idle timers the next step starts."""
        self._watched: dict[tuple[Name, Principal], dict[_Permit, None]] = {}
        """The permits that an idle check has found in use by a watch, by document and viewer."""

        self.waiting = waiting.row(Obstacle.VERDICTS)
        self._queued: dict[Name, set[str]] = {}
        """The principals whose operations wait, so that their later commands wait behind them."""
        self._released: set[Name] = set()
        """The documents whose waiting operations the next step retries."""

    @classmethod
    def begin(cls, replica: ShardReplica) -> RemotePolicyTask:
        """See LeaderTask."""
        return cls(
            replica.cache,
            replica.damage,
            replica.access_checks,
            replica.fanout,
            replica.read_server.reader.waiting,
            replica.request_tracker.retry,
        )

    # -- operations ----------------------------------------------------------------------------------------------------

    def check_order(self, command: Operation) -> None:
        """Raise Undecided if a command must wait behind an earlier operation of its sender."""
        if command.principal in self._queued.get((command.space, command.key), ()):
            raise Undecided

    def check(self, instance: Instance, operation: Operation) -> Verdicts:
        """Give a document the verdicts that an operation can read, and return those for its command.

        Raises Undecided if the operation must wait, Unavailable if it needs a verdict that is missing, or Overloaded.
        """
        remote_policies = instance.remote_policies
        assert remote_policies is not None, "the class has remote policies"
        prefixes = links_read_by(operation, remote_policies.uses)
        if prefixes and operation.channel == ADDED_CHANNEL:
            raise InvalidRequest("each increment of this tally needs its own message, which carries its sender's verdicts")

        name = (operation.space, operation.key)
        sender = Principal.parse(operation.principal)
        sources = remote_policies.sources(prefixes)
        permits = [self._permit(name, source, sender) for source in sources]
        if operation.kind == Kind.SEND and operation.channel == ADOPT_CHANNEL:
            guest = instance.adopted_guest(operation.payload)
            if guest is not None:
                permits += [self._permit(name, source, guest) for source in sources]
        if not _give(remote_policies, name, permits):
            raise self.undecided(operation)
        if operation.kind == Kind.WATCH:
            remote_policies.watched = remote_policies.sources(remote_policies.uses.watch)
        else:
            for permit in permits:
                permit.is_claimed = False

        missing = {prefix_of(permit.question.source) for permit in permits if permit.verdict is None}
        if needed := missing & links_read_by(operation, remote_policies.needs):
            raise _unconfirmed(min(needed))
        missing_at_gate = missing & remote_policies.uses.gate
        if missing_at_gate and not instance.admits(sender):
            raise _unconfirmed(min(missing_at_gate))

        # Apply must also notice a key that has been set in the meantime.
        verdicts: Verdicts = {f"{prefix}/": ABSTAINED for prefix in prefixes.difference(map(prefix_of, sources))}
        for permit in permits:
            _, source, who = permit.question
            if permit.verdict is not None:
                key = source if who == sender else guest_key(who, source)
                verdicts[key] = permit.verdict
        return verdicts

    def prepare_gate(
        self, remote_policies: RemotePolicies, name: Name, who: Principal, reconsider: Callable[[Name, str], None]
    ) -> bool:
        """Give a document the verdicts that its gate can read for the recipient of an ask. Return False if they must wait.

        reconsider: called from now on whenever a document's verdict for a principal arrives or is withdrawn.
        """
        self._reconsider = reconsider
        with suppress(Overloaded, Unavailable):
            return _give(
                remote_policies,
                name,
                [self._permit(name, source, who) for source in remote_policies.sources(remote_policies.uses.gate)],
            )
        return False

    def guess(self, space: str, who: Principal, source: str) -> Verdict:
        """Return a verdict if it is known, and otherwise False. Nothing changes."""
        permit = self._permits.get(_Question(space, source, who))
        if permit is None or permit.verdict is None:
            return False
        return permit.verdict

    def verdict(self, operation: Operation, source: str) -> Verdict:
        """Return one verdict of an operation's principal, without giving it to a document. Raises like `check`."""
        if not has_key(source):
            return ABSTAINED
        permit = self._permit((operation.space, operation.key), source, Principal.parse(operation.principal))
        if permit.is_awaited:
            raise self.undecided(operation)
        permit.is_claimed = False
        if permit.verdict is None:
            raise _unconfirmed(prefix_of(source))
        return permit.verdict

    def undecided(self, operation: Operation) -> Undecided:
        """Return the error that makes an operation wait. From now on, its sender's commands wait behind it."""
        self._queued.setdefault((operation.space, operation.key), set()).add(operation.principal)
        return Undecided()

    def wait(self, stream: StreamKey, operation: Operation, *, briefly: bool) -> None:
        """Queue an operation until its document is created or has a new verdict, or only for one step. Raises Overloaded."""
        if self.waiting.is_full(WAITING_MAX):
            raise Overloaded("too many operations are waiting for other documents' policies", retry_after_ms=100)
        name = (operation.space, operation.key)
        self.waiting.add(stream, operation)
        self._queued.setdefault(name, set()).add(operation.principal)
        if briefly:
            self._released.add(name)

    def on_change(self, live: LiveDocument, turn: ReadyBuilder) -> None:
        """Restart the watches of a document whose key fields or code have changed."""
        if live.instance is None or live.instance.remote_policies is None or live.id not in self._fanout.documents:
            return
        remote_policies = live.instance.remote_policies
        if remote_policies.watched != remote_policies.sources(remote_policies.uses.watch):
            self._fanout.end_viewers(live.id, _changed(), turn, lost=True)

    def on_concluded(self, commands: list[LogCommand], replies: list[Reply], turn: ReadyBuilder) -> None:
        """Release the operations that waited for a creation."""
        if self._queued:
            self._released.update((command.space, command.key) for command in commands if command.kind in _CREATES)

    # -- permits -------------------------------------------------------------------------------------------------------

    def _permit(self, name: Name, source: str, who: Principal) -> _Permit:
        """Return a principal's permit for a document, requesting it if necessary. Raises Overloaded or Unavailable."""
        question = _Question(name[0], source, who)
        permit = self._permits.get(question) or self._request(question, name)
        permit.used_ms = self._now_ms
        permit.is_claimed = True
        self._arm(permit)
        self._permits.move_to_end(question)
        self._by_principal[who].move_to_end(question)
        if permit.is_awaited:
            permit.waiters.add(name)
        return permit

    def _arm(self, permit: _Permit) -> None:
        if permit not in self._idle:
            self._unarmed[permit] = None

    def _on_departure(self, name: Name, who: Principal) -> None:
        for permit in self._watched.pop((name, who), NO_ITEMS):
            self._arm(permit)

    def _request(self, question: _Question, name: Name) -> _Permit:
        assert question not in self._permits, "all documents of a space share one permit"
        if self._table.is_full_for(str(question.who)):
            self._evict(self._by_principal[question.who])
        elif self._table.is_full and not self._evict(self._denied):  # strangers must not displace members
            self._evict(self._permits)

        prefix, _, key = question.source.partition("/")
        space, _, policy = prefix.partition(".")
        order = SubscribeOrder("/".join(name), policy, "", str(question.who), for_code=True)
        permit = _Permit((space or question.space, key), order, question)
        self._open(permit)
        self._permits[question] = permit
        self._by_principal.setdefault(question.who, OrderedDict())[question] = permit
        self._untimed.append(permit)
        return permit

    def _open(self, permit: _Permit) -> None:
        self._table.add(permit)
        self.operations.append(permit.operation(Kind.WATCH))

    def _evict(self, permits: OrderedDict[_Question, _Permit]) -> bool:
        """Close the first of these permits that is not in use. Return whether there was one."""
        self._examinable = min(self._examinable + EXAMINED_MEAN, EXAMINED_MAX)
        for _ in range(min(len(permits), self._examinable)):
            self._examinable -= 1
            question, permit = next(iter(permits.items()))
            permits.move_to_end(question)
            if self._close_if_unused(permit):
                return True
        return False

    def _was_just_used(self, permit: _Permit) -> bool:
        return self._now_ms < permit.used_ms + GRACE_MS

    def _close_if_unused(self, permit: _Permit) -> bool:
        """Close a permit, unless a watch or an unfinished operation depends on it. Return whether it was closed."""
        if permit.is_awaited or (permit.is_claimed and self._was_just_used(permit)):
            return False
        if any(self._fanout.is_viewer(name, permit.question.who) for name in permit.users):
            return False
        for name in list(permit.users):
            self._take_back(permit, name)
        self._close(permit)
        return True

    def on_responses(self, events: list[Reply | Delta], now_ms: float) -> None:
        """See LeaderTask."""
        self._table.arrived += events

    @property
    def step_ms(self) -> float:
        """See LeaderTask."""
        if self._table.arrived or self._untimed or self._unarmed or self._released:
            return -math.inf
        return min(self._table.deadline_ms, self._idle_ms)

    @property
    def _idle_ms(self) -> float:
        return next(iter(self._idle.values()), math.inf)

    @property
    def at_rest(self) -> bool:
        """See LeaderTask."""
        return not (self._permits or self._table.arrived or self._released)

    @property
    def awaited(self) -> bool:
        """See LeaderTask."""
        return bool(self.waiting)

    def step(self, now_ms: float, time_ms: int, turn: ReadyBuilder) -> None:
        """Handle decisions and timers, and retry the operations that waited for them."""
        self._now_ms = now_ms
        for permit in self._untimed:
            self._table.wait(permit, now_ms)
        self._untimed.clear()
        for permit in self._unarmed:
            self._idle[permit] = now_ms + IDLE_MS
        self._unarmed.clear()

        for permit in self._table.advance(now_ms, CHANGES_AT_ONCE):
            self._handle(permit, turn)
        for _ in range(CHANGES_AT_ONCE):
            if self._idle_ms > now_ms:
                break
            self._check_idle(self._idle.popitem(last=False)[0])

        if self._released:
            released = sorted(self._released)
            self._released.clear()
            for name in released:
                self._queued.pop(name, None)
            self._retry(self.waiting.release(released))

    def _handle(self, permit: _Permit, turn: ReadyBuilder) -> None:
        """Act on a permit that is suspended, decided or timed out."""
        if permit in self._table.waiting:
            self._suspend(permit, turn)
        elif permit.failure is None or permit.failure is DENIED:
            self._decide(permit, permit.decision, turn)
        else:
            self._decide(permit, None, turn)
            if permit.has_ended:
                self._table.remove(permit)
                self._open(permit)

    def _suspend(self, permit: _Permit, turn: ReadyBuilder) -> None:
        """Close a suspended permit if it is idle, because the source may have evicted it. Otherwise enforce its lease."""
        if permit.verdict is None:
            return
        if not self._was_just_used(permit) and self._close_if_unused(permit):
            return
        if permit.has_lapsed:
            self._decide(permit, None, turn)
            permit.is_awaited = True

    def _decide(self, permit: _Permit, verdict: Verdict | None, turn: ReadyBuilder) -> None:
        if permit.is_awaited:
            permit.is_awaited = False
            permit.used_ms = self._now_ms
            for name in sorted(permit.waiters):
                self._released.add(name)
                self._reconsider(name, permit.order.caller)
            permit.waiters.clear()

        if verdict is True:
            self._denied.pop(permit.question, None)
        else:
            self._denied[permit.question] = permit
        if verdict != permit.verdict:
            permit.verdict = verdict
            for name in list(permit.users):
                self._withdraw(permit, name, _changed(), turn)

    def _withdraw(self, permit: _Permit, name: Name, error: ClusterError, turn: ReadyBuilder) -> None:
        """Take a verdict from a document, and end the watches that may depend on it."""
        self._fanout.end_watches_of(name, permit.question.who, error, turn)
        self._take_back(permit, name)

    def _take_back(self, permit: _Permit, name: Name) -> None:
        del permit.users[name]
        self._cache.withdraw_verdict(name, permit.question.who, permit.question.source)
        self._reconsider(name, permit.order.caller)

    def _check_idle(self, permit: _Permit) -> None:
        who = permit.question.who
        watched = 0
        for name, was_used in list(permit.users.items()):
            permit.users[name] = False
            if self._fanout.is_viewer(name, who):
                self._watched.setdefault((name, who), {})[permit] = None
                watched += 1
            elif not was_used:  # a watch that has passed `check` may not be open yet
                self._take_back(permit, name)
        if watched and watched == len(permit.users):
            return
        if permit.users or self._now_ms < permit.used_ms + IDLE_MS or not self._close_if_unused(permit):
            self._idle[permit] = self._now_ms + IDLE_MS

    def _close(self, permit: _Permit) -> None:
        assert not permit.users, "no document may keep a verdict that nothing updates"
        assert not permit.is_awaited, "only a decision releases the operations that wait"
        del self._permits[permit.question]
        of_principal = self._by_principal[permit.question.who]
        del of_principal[permit.question]
        if not of_principal:
            del self._by_principal[permit.question.who]
        self._denied.pop(permit.question, None)
        self._idle.pop(permit, None)
        self._unarmed.pop(permit, None)
        self._table.remove(permit)
        if not permit.has_ended:
            self.operations.append(permit.operation(Kind.UNWATCH))

    def end(self, error: ClusterError, leader: str, turn: ReadyBuilder) -> list[Waiting]:
        """Withdraw all verdicts, and redirect the operations that still wait."""
        self._checks.remote_policies = None
        self._fanout.on_departure = None
        for permit in self._permits.values():
            for name in list(permit.users):
                self._withdraw(permit, name, error, turn)
        redirect(self.waiting.release_all(), leader, turn)
        return NO_ITEMS


def await_verdicts(replica: ShardReplica, waiting: list[Waiting], turn: ReadyBuilder) -> None:
    """Queue operations until their verdicts have arrived."""
    briefly = replica.access_checks.remote_policies is None  # they could not request any yet
    for stream, operation in waiting:
        try:
            if not replica.serves or replica.leader_tasks.alarms is None:
                raise replica.proposer.refusal() or not_leader(replica)
            replica.leader_tasks.get(RemotePolicyTask).wait(stream, operation, briefly=briefly)
        except ClusterError as error:
            refuse(stream, operation, error, turn)


def _give(remote_policies: RemotePolicies, name: Name, permits: list[_Permit]) -> bool:
    """Give a document the verdicts of these permits. Return False, and give none, if one is still awaited."""
    if any(permit.is_awaited for permit in permits):
        return False
    for permit in permits:
        permit.users[name] = True
        remote_policies.set_verdict(permit.question.who, permit.question.source, permit.verdict)
    return True


def _unconfirmed(prefix: str) -> Unavailable:
    """Return the error for a missing verdict. The caller is not authorized yet, so the key is omitted."""
    return Unavailable(f"access depends on {prefix.lstrip('.')}, which cannot be confirmed at the moment", retry_after_ms=250)


def _changed() -> Unavailable:
    return Unavailable("the viewer's access must be checked again", retry_after_ms=1)
