"""Keeps the aggregates and the pages of indexes up to date that clients of this node watch.

Equal questions are one, however many watch. When a part of the answer is another one, everybody gets the same JSON Patch. This
node sets the pace: the next change waits until everybody has this one, and a little longer. Meanwhile it asks nobody. So the
more people watch, the less leaders have to do.

Clients see a watch like that of a document. Its positions are the cluster's time in milliseconds, so they rise across gateways.

Invariant: what is shown has a part of every shard of one map. If one is missing, nothing changes. The first rows that somebody
gets have everything that was acknowledged before.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from heapq import heappop, heappush
from itertools import count, islice
from typing import Any, Final

import msgspec

from cluster.core.clients.aggregates import Aggregates, Question
from cluster.core.clients.inflight import REMOTE_OPERATION_TIMEOUT_MS
from cluster.core.clients.live_parts import LiveParts
from cluster.core.clients.streams import WATCHES_PER_STREAM_MAX, Streams
from cluster.core.context import CoreContext
from cluster.documents.runtime import Aggregated, Followed
from cluster.documents.views.indexes import spelled
from cluster.errors import ClusterError, InvalidArguments, InvalidRequest, Overloaded, PermissionDenied, TooLarge
from cluster.ids import Principal
from cluster.payloads import Relayed
from cluster.session.failures import failure_of
from cluster.session.operations import Delta, Failure, Kind, Operation, Reply, code_name
from cluster.shard.reads.fanout import CREDIT_DEFAULT_BYTES
from cluster.shard.refusals import failure_for_clients

QUESTIONS_MAX: Final = 4_096
QUESTIONS_OF_ONE_MAX: Final = 1_024
"""Different questions that clients of one node watch, and those that one principal was the first to ask."""
LOOKED_AT_ONCE: Final = 64
"""Questions that are looked at in one turn. Each merges parts, which takes up to a millisecond."""
SERVED_AT_ONCE: Final = 256
"""Watchers of one question that are told something in one turn."""
PACE_MS: Final = 50.0
PACE_MAX_MS: Final = 200.0
"""So long after a change the next one is shown. While they come without a pause, each pause is twice as long as the last
one."""
PACE_PER_WATCHER_MS: Final = 0.2
"""And this for each watcher: a few times what it takes to tell one."""
_NONE: Final = 0
"""The state of a watcher who has nothing."""

Asker = tuple[int, int]
"""A client stream, and the id of the watch there."""
_encode = msgspec.json.encode


@dataclass(slots=True, eq=False)
class _Watcher:
    """state: which one of the question's answers it has; negative if what it has is newer than that one. at: the position of
    that. code_hash: of the code whose gate has admitted it. welcome: whether the answer has all that was acknowledged before it
    came. answered: whether its client knows that the watch is open. answer_by_ms: when it is refused otherwise.
    """

    asker: Asker
    principal: str
    credit: int
    version: int
    code_hash: bytes
    answer_by_ms: float
    state: int = _NONE
    at: int = 0
    welcome: bool = False
    answered: bool = False


@dataclass(slots=True, eq=False)
class _Live:
    """One question. first: who has asked it first. arrived: answers of shards. coming: watchers for whom a round runs. next:
    those who wait for the one after.

    answer, about, state: what is shown, what `LiveParts.merge` says of it, and its number. at: the last position that anybody
    was given. patch: makes it of the state before; empty if everybody gets the whole. view: the whole, once it is needed. late:
    watchers who may lack something. ahead: whether somebody was given a newer answer than this state.
    next_ms: when the next change may be shown. pace_ms: the last pause. wakes_ms: its timer.
    """

    question: Question
    number: int
    parts: LiveParts
    first: str
    code_hash: bytes = b""
    arrived: list[Reply] = field(default_factory=list)
    watchers: dict[Asker, _Watcher] = field(default_factory=dict)
    coming: list[_Watcher] = field(default_factory=list)
    next: list[_Watcher] = field(default_factory=list)
    late: deque[_Watcher] = field(default_factory=deque)
    answer: Followed | None = None
    about: dict[str, Any] = field(default_factory=dict)
    state: int = _NONE
    at: int = 0
    patch: bytes = b""
    view: bytes = b""
    ahead: bool = False
    next_ms: float = 0.0
    pace_ms: float = PACE_MS
    wakes_ms: float = math.inf

    def has(self, watcher: _Watcher) -> bool:
        """Whether somebody still watches this."""
        return self.watchers.get(watcher.asker) is watcher

    def lacks(self, watcher: _Watcher) -> bool:
        """Whether somebody should be told what is shown now."""
        return abs(watcher.state) != self.state


class LiveQueries:
    """close: closes a stream."""

    def __init__(self, context: CoreContext, streams: Streams, aggregates: Aggregates, close: Callable[[int], None]) -> None:
        self._router = context.router
        self._metadata = context.metadata
        self._time = context.cluster_time
        self._streams = streams
        self._aggregates = aggregates
        self._close = close
        self._lives: dict[Question, _Live] = {}
        self._begun: Counter[str] = Counter()
        """How many of them each principal has asked first."""
        self._by_number: dict[int, _Live] = {}
        """By the numbers of the streams on which shards are asked."""
        self._watched: dict[int, dict[int, _Live | None]] = {}
        """By client stream and watch. None until the next turn has looked at it."""
        self._wanted: list[tuple[int, Operation]] = []
        """What clients have asked for since the last turn."""
        self._opening: dict[Asker, Operation] = {}
        """Those of them that open a watch. What is granted meanwhile is added to their credit."""
        self._stirred: dict[_Live, None] = {}
        """Questions with something to do now. There may be thousands of others."""
        self._timers: list[tuple[float, int, _Live]] = []
        self._order = count()
        self._seen: tuple[int, int] = (-1, 0)
        """The decisions and the map for which all questions were looked at, or are stirred."""
        streams.live = self

    def __len__(self) -> int:
        return len(self._lives)

    @property
    def busy(self) -> bool:
        """See Part."""
        return bool(self._wanted or self._stirred)

    @property
    def deadline_ms(self) -> float:
        """See Part."""
        return self._timers[0][0] if self._timers else math.inf

    def tick(self, now_ms: float) -> None:
        """See Part."""
        wanted, self._wanted = self._wanted, []
        self._opening.clear()
        for number, operation in wanted:
            self._want(number, operation, now_ms)
        if not (self._lives or self._timers):
            return
        seen = (self._metadata.current.version, self._router.map.version)
        if seen != self._seen:
            self._seen = seen
            self._stirred.update(dict.fromkeys(self._lives.values()))
        while self._timers and self._timers[0][0] <= now_ms:
            at_ms, _, live = heappop(self._timers)
            if live.wakes_ms == at_ms:
                live.wakes_ms = math.inf
                self._stirred[live] = None
        for live in list(islice(self._stirred, LOOKED_AT_ONCE)):
            del self._stirred[live]
            if live.watchers:
                self._go_on(live, now_ms)

    # -- what clients want -------------------------------------------------------------------------------------------

    def owns(self, number: int, watch: int) -> bool:
        """See streams.LiveWatches."""
        return number in self._watched and watch in self._watched[number]

    def submit(self, number: int, operation: Operation) -> None:
        """See streams.LiveWatches."""
        if operation.kind == Kind.WATCH:
            self._watched.setdefault(number, {}).setdefault(operation.id)
            operation.credit = operation.credit or CREDIT_DEFAULT_BYTES
            self._opening[number, operation.id] = operation
        self._wanted.append((number, operation))

    def grant(self, number: int, watch: int, credit_bytes: int) -> None:
        """See streams.LiveWatches."""
        live = self._watched[number][watch]
        if (opening := self._opening.get((number, watch))) is not None:
            opening.credit += max(credit_bytes, 0)
        elif live is not None:
            watcher = live.watchers[number, watch]
            watcher.credit += max(credit_bytes, 0)
            if live.lacks(watcher):
                live.late.append(watcher)
                self._stirred[live] = None

    def fail(self, number: int, failure: Failure) -> None:
        """See streams.LiveWatches."""
        for watch, live in list(self._watched.get(number, {}).items()):
            if live is not None:
                self._refuse(live.watchers[number, watch], failure)

    def leave(self, number: int) -> None:
        """See streams.LiveWatches."""
        for watch in list(self._watched.get(number, ())):
            self._end(number, watch)

    def _want(self, number: int, operation: Operation, now_ms: float) -> None:
        watch = operation.id if operation.kind in (Kind.WATCH, Kind.UNWATCH) else operation.watch
        if not self.owns(number, watch):
            if operation.kind in (Kind.ARGUMENTS, Kind.PRESENT):  # the others have the id of the watch, which was answered
                ended = failure_of(InvalidRequest(f"no watch {watch} is open"))
                self._streams.reply(number, Reply(operation.id, failure=ended))
            return
        failure = None
        try:
            if operation.kind == Kind.UNWATCH:
                self._end(number, watch)
            elif operation.kind in (Kind.WATCH, Kind.ARGUMENTS):
                self._join((number, watch), operation, now_ms)
        except ClusterError as error:
            if operation.kind == Kind.WATCH:
                self._end(number, watch)
            elif not error.retryable:
                error = InvalidArguments(error.message)  # the watch goes on as it was
            failure = failure_for_clients(error)
        if operation.kind != Kind.WATCH or failure is not None:
            self._streams.reply(number, Reply(operation.id, failure=failure))

    def _join(self, asker: Asker, operation: Operation, now_ms: float) -> None:
        """Somebody begins to watch, comes back over another connection, or wants another page. Raises what
        `Aggregates.admitted` raises, TooLarge or Overloaded.
        """
        number, watch = asker
        old = self._watched[number][watch]
        before = old.watchers[asker] if old is not None else None
        if operation.kind == Kind.ARGUMENTS:
            if old is None:
                raise InvalidArguments(f"no watch {watch} is open")
            operation.aggregate, operation.principal = old.question.name, old.watchers[asker].principal
        operation.page = spelled(operation.page or b"{}") if "." in operation.aggregate else b""
        question = self._aggregates.admitted(operation)
        if len(self._watched[number]) > WATCHES_PER_STREAM_MAX:
            raise TooLarge("too many watches on one stream", limit="watches_per_stream_max")
        live = self._lives.get(question)
        if live is None:
            if len(self._lives) >= QUESTIONS_MAX:
                raise Overloaded(f"{QUESTIONS_MAX} questions are watched at this node", retry_after_ms=1_000)
            if self._begun[operation.principal] >= QUESTIONS_OF_ONE_MAX:
                told = f"{operation.principal} has begun {QUESTIONS_OF_ONE_MAX} questions that are watched at this node"
                raise Overloaded(told, retry_after_ms=1_000)
            self._begun[operation.principal] += 1
            stream = self._streams.open(self._keep)
            live = _Live(question, stream, LiveParts(question, stream, self._streams), operation.principal)
            self._lives[question] = self._by_number[stream] = live
        code_hash = self._metadata.space(operation.space).code_hash
        answer_by_ms = now_ms + REMOTE_OPERATION_TIMEOUT_MS
        watcher = _Watcher(asker, operation.principal, operation.credit, operation.version, code_hash, answer_by_ms)
        if before is not None and operation.kind == Kind.ARGUMENTS:
            watcher.credit, watcher.answered = before.credit, before.answered
        elif before is not None and old is live and operation.index >= 0 and operation.epoch == before.at:
            watcher.state, watcher.at = before.state, before.at
        if old is not live:
            self._leave(asker)
        self._watched[number][watch] = live
        live.watchers[asker] = watcher
        live.next.append(watcher)
        self._stirred[live] = None

    def _end(self, number: int, watch: int) -> None:
        """A watch is over."""
        self._leave((number, watch))
        del self._watched[number][watch]
        if not self._watched[number]:
            del self._watched[number]

    def _leave(self, asker: Asker) -> None:
        """Somebody does not watch a question any more. With the last one it ends everywhere."""
        live = self._watched[asker[0]][asker[1]]
        if live is None:
            return
        del live.watchers[asker]
        if not live.watchers:
            del self._lives[live.question], self._by_number[live.number]
            self._begun[live.first] -= 1
            if not self._begun[live.first]:
                del self._begun[live.first]
            self._stirred.pop(live, None)
            live.wakes_ms = math.inf  # so that no timer stirs it again
            self._close(live.number)

    # -- what shards have --------------------------------------------------------------------------------------------

    def _keep(self, number: int, events: list[Reply | Delta], _: float) -> None:
        """Keep the answers of shards for the next turn."""
        live = self._by_number.get(number)
        if live is not None:
            live.arrived += [event for event in events if isinstance(event, Reply)]
            self._stirred[live] = None

    def _go_on(self, live: _Live, now_ms: float) -> None:
        """Do all that can be done for one question now."""
        try:
            code_hash, aggregate, index = self._aggregates.find(live.question.space, live.question.name)
            page = aggregate.page(index, live.question.page) if index else None
        except ClusterError as error:
            self._fail(live, failure_for_clients(error), now_ms)
            return
        if page is not None and page.personal and not live.question.who:
            self._divide(live, now_ms)
            return
        answer = aggregate.total() if page is None else page
        if not live.parts.fits(self._router.map, code_hash):
            if code_hash != live.code_hash:  # its gate may refuse, and its answers may look different
                live.code_hash, live.answer = code_hash, None
            live.parts.reshape(self._router.map, code_hash, now_ms)
        arrived, live.arrived = live.arrived, []
        for reply in arrived:
            failure = live.parts.take(reply, answer, now_ms, live.next_ms)
            if failure is not None:
                self._fail(live, failure, now_ms)
        if live.parts.whole:
            self._merge(live, aggregate, answer, now_ms)
        self._serve(live, aggregate, now_ms)
        if not live.watchers:
            return  # all were refused, and its stream is closed
        if live.next and not live.coming:
            live.coming, live.next = live.next, []
            live.parts.begin_round(now_ms)
        live.parts.ask(now_ms)
        if live.late:
            self._stirred[live] = None
        shows = live.parts.changed and live.parts.whole
        self._wake(live, min(live.parts.deadline_ms, live.next_ms if shows else math.inf))

    def _divide(self, live: _Live, now_ms: float) -> None:
        """New code shows everybody only their own documents in this index. So each watcher has a question of their own."""
        for watcher in list(live.watchers.values()):
            again = Operation(0, Kind.ARGUMENTS, live.question.space, "", watcher.principal)
            again.page, again.version = live.question.page, watcher.version
            try:
                self._join(watcher.asker, again, now_ms)
            except ClusterError as error:
                self._refuse(watcher, failure_for_clients(error))

    def _wake(self, live: _Live, at_ms: float) -> None:
        if at_ms < live.wakes_ms:
            live.wakes_ms = at_ms
            heappush(self._timers, (at_ms, next(self._order), live))

    def _fail(self, live: _Live, failure: Failure, now_ms: float) -> None:
        """There is no answer now. Those who have waited for too long are told why; if there will never be one, everybody is."""
        concerned = [*live.coming, *live.next] if failure.retryable else list(live.watchers.values())
        for watcher in filter(live.has, concerned):
            if not failure.retryable or (not watcher.answered and now_ms >= watcher.answer_by_ms):
                self._refuse(watcher, failure)
        live.coming, live.next = list(filter(live.has, live.coming)), list(filter(live.has, live.next))  # this may last hours
        if live.watchers:
            self._wake(live, now_ms + PACE_MS)

    # -- what is shown -----------------------------------------------------------------------------------------------

    def _merge(self, live: _Live, aggregate: Aggregated, answer: Followed, now_ms: float) -> None:
        """Make one answer of the parts if it is time for the next change, or somebody waits for it. answer: an empty one."""
        comes = bool(live.coming) and not live.parts.round_runs
        shows = now_ms >= live.next_ms and not live.late
        early = b""
        if live.parts.changed and (shows or comes):
            about = live.parts.merge(answer)
            patch = answer.changes(live.answer) if live.answer is not None else []
            patch += [
                {"op": "replace", "path": f"/{name}", "value": value}
                for name, value in about.items()
                if value != live.about.get(name, value)
            ]
            differs = bool(patch) or live.ahead  # what somebody was given early may be undone by now
            if live.answer is None or (differs and shows):
                live.patch = b"" if live.answer is None else _encode(patch)
                live.answer, live.about, live.view, live.ahead = answer, about, b"", False
                live.state += 1
                live.at += 1
                self._position(live, now_ms)
                live.late = deque(live.watchers.values())
                waited = now_ms < live.next_ms + PACE_MS
                live.pace_ms = min(2 * live.pace_ms, PACE_MAX_MS) if waited else PACE_MS
                live.next_ms = now_ms + live.pace_ms + PACE_PER_WATCHER_MS * len(live.watchers)
                live.parts.changed = False
            elif patch:
                early = _encode({**about, **answer.result()})
            elif not differs:
                live.parts.changed = False
        if comes and (not early or len(live.coming) <= SERVED_AT_ONCE):  # many wait for the next change
            for watcher in filter(live.has, live.coming):
                watcher.welcome = True
                if not early:
                    live.late.append(watcher)
                elif self._admits(live, aggregate, watcher):
                    watcher.state, live.ahead = -live.state, True
                    self._tell(live, watcher, self._position(live, now_ms), early)
                    self._open(live, watcher)
            live.coming = []

    def _position(self, live: _Live, now_ms: float) -> int:
        """The position of what is shown now. It is no earlier than any that a client had from another gateway."""
        live.at = max(live.at, self._time.read(now_ms))
        return live.at

    def _serve(self, live: _Live, aggregate: Aggregated, now_ms: float) -> None:
        """Tell some of those who may lack something."""
        if live.answer is None:
            live.late.clear()  # the first answer is for everybody
            return
        for _ in range(min(SERVED_AT_ONCE, len(live.late))):
            watcher = live.late.popleft()
            if not (watcher.welcome and live.has(watcher) and self._admits(live, aggregate, watcher)):
                continue
            if live.lacks(watcher) and (watcher.credit > 0 or not watcher.answered):
                if live.patch and watcher.state == live.state - 1 != _NONE:
                    self._tell(live, watcher, live.at, b"")
                else:
                    live.view = live.view or _encode({**live.about, **live.answer.result()})
                    self._tell(live, watcher, self._position(live, now_ms), live.view)
                watcher.state = live.state
            self._open(live, watcher)

    def _admits(self, live: _Live, aggregate: Aggregated, watcher: _Watcher) -> bool:
        """Whether the code that has made the answer admits a watcher. If not, the watch ends."""
        if watcher.code_hash != live.code_hash:
            if not aggregate.admits(Principal.parse(watcher.principal)):
                self._refuse(watcher, failure_of(PermissionDenied("the aggregate's gate says no")))
                return False
            watcher.code_hash = live.code_hash
        return True

    def _tell(self, live: _Live, watcher: _Watcher, at: int, view: bytes) -> None:
        """Send a whole view, or the patch if there is none."""
        number, watch = watcher.asker
        if view:
            delta = Delta(watch, 0, 0, at, 0, reset=True, body=Relayed(view), arguments=watcher.version)
            delta.code = code_name(live.code_hash)  # new code always brings a whole view
        else:
            delta = Delta(watch, watcher.at, 0, at, 0, body=Relayed(live.patch))
            delta.from_arguments = delta.arguments = watcher.version
        watcher.at = at
        watcher.credit -= delta.credit_bytes
        self._streams.tell(number, delta)

    def _open(self, live: _Live, watcher: _Watcher) -> None:
        """Its client knows from now on that the watch is open."""
        if not watcher.answered:
            watcher.answered = True
            self._streams.reply(watcher.asker[0], Reply(watcher.asker[1], watcher.at or live.at))

    def _refuse(self, watcher: _Watcher, failure: Failure) -> None:
        number, watch = watcher.asker
        if watcher.answered:
            self._streams.tell(number, Delta(watch, watcher.at, 0, watcher.at, 0, failure=failure))
        else:
            self._streams.reply(number, Reply(watch, failure=failure))
        self._end(number, watch)
