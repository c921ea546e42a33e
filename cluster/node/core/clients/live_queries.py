"""Live queries: keeps the aggregates and index pages that local clients watch up to date.

All viewers of the same query share its state, and receive the same JSON Patch when a partial result changes. This node paces
the updates: it publishes the next one only after all viewers were sent the previous one and a short pause has passed. It sends
no requests during the pause, so more viewers mean less load on the leaders.

To clients, a live query looks like a watch of a document. Its positions are cluster time in milliseconds, so they increase even
across gateways. If cluster time is set back, as by a power failure, the client subscribes again and forgets its position.

Invariant: a published result has a partial result from every shard of one shard map, and is not updated while one is missing. A
viewer's first result includes every write that was acknowledged before the watch was opened.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush
from itertools import count, islice
from typing import Any, Final

import msgspec

from cluster.documents.runtime import DeclaredAggregate, LiveResult
from cluster.documents.views.indexes import normalize_query
from cluster.errors import ClusterError, InvalidArguments, InvalidRequest, Overloaded, PermissionDenied, TooLarge
from cluster.foundation.payloads import Relayed
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply, code_name
from cluster.node.core.clients.aggregates import MERGED_BYTES, Aggregates, QueryKey
from cluster.node.core.clients.inflight import REMOTE_OPERATION_TIMEOUT_MS
from cluster.node.core.clients.partial_results import PartialResults
from cluster.node.core.clients.permits import Permit, Permits
from cluster.node.core.clients.streams import WATCHES_PER_STREAM_MAX, Streams
from cluster.node.core.context import CoreContext
from cluster.shard.reads.fanout import CREDIT_DEFAULT_BYTES
from cluster.shard.refusals import failure_for_clients

QUESTIONS_MAX: Final = 4_096
QUESTIONS_OF_ONE_MAX: Final = 1_024
"""The maximum number of distinct live queries on a node, in total and started by one principal."""
LOOKED_AT_ONCE: Final = 64
"""The maximum number of queries processed per turn. They also share MERGED_BYTES for decoding and merging."""
SERVED_AT_ONCE: Final = 256
"""The maximum number of viewers of one query that are served per turn."""
PACE_MS: Final = 50.0
PACE_MAX_MS: Final = 200.0
"""The bounds of the pause between two updates. The pause doubles while changes arrive continuously."""
PACE_PER_WATCHER_MS: Final = 0.2
"""The additional pause per viewer, which is a few times the cost of sending one update."""
_NONE: Final = 0
"""The result version of a viewer that has received nothing yet."""

Requester = tuple[int, int]
"""A client's watch, identified by its stream number and watch ID."""
_encode = msgspec.json.encode


@dataclass(slots=True, eq=False)
class _Watcher:
    """One client's subscription to a live query.

    state: the version of the result that the client has. It is stored as a negative number if the client was also sent a newer
    result that the other clients have not been sent yet.
    at: the position that the client has.
    code_hash: the hash of the code whose gate admitted the client.
    welcome: whether the query's result now includes every write that was acknowledged before the client subscribed.
    answered: whether the client has been notified that the watch is open.
    answer_by_ms: the deadline for that notification. If the deadline passes, the watch is rejected.
    permit: its access to a scoped index. It receives nothing unless that is granted.
    """

    asker: Requester
    principal: str
    credit: int
    version: int
    code_hash: bytes
    answer_by_ms: float
    state: int = _NONE
    at: int = 0
    welcome: bool = False
    answered: bool = False
    permit: Permit | None = None

    @property
    def is_permitted(self) -> bool:
        return self.permit is None or self.permit.failure is None


@dataclass(slots=True, eq=False)
class _SharedQuery:
    """The state of one live query (a watch of an aggregate or index page), shared by all of its viewers on this node.

    The node queries all shards in rounds, merges their responses, and publishes the merged result to the viewers.

    first: the principal that started the query.
    arrived: unprocessed responses from shards.
    coming: new viewers that are waiting for the current round of requests.
    next: new viewers that are waiting for the following round.
    answer, about, state: the published result, the extra fields that `PartialResults.about` returned with it, and the result's
    version.
    at: the latest position sent to any viewer.
    patch: the JSON Patch from the previous version, or empty if all viewers need the full view.
    view: the encoded full view, computed on demand.
    late: viewers that may not have received the published version yet.
    ahead: whether a viewer was sent a result that is newer than the published version.
    next_ms: the earliest time at which to publish the next update.
    pace_ms: the length of the last pause between two updates.
    wakes_ms: when the query's timer fires.
    """

    question: QueryKey
    number: int
    parts: PartialResults
    first: str
    code_hash: bytes = b""
    arrived: list[Reply] = field(default_factory=list)
    watchers: dict[Requester, _Watcher] = field(default_factory=dict)
    coming: list[_Watcher] = field(default_factory=list)
    next: list[_Watcher] = field(default_factory=list)
    late: deque[_Watcher] = field(default_factory=deque)
    answer: LiveResult | None = None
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
        """Return whether `watcher` is still subscribed."""
        return self.watchers.get(watcher.asker) is watcher

    def lacks(self, watcher: _Watcher) -> bool:
        """Return whether `watcher` is behind the published result."""
        return abs(watcher.state) != self.state


class LiveQueries:
    """A background task that serves watches of aggregates and index pages to this node's clients.

    close: closes a stream.
    """

    def __init__(
        self, context: CoreContext, streams: Streams, aggregates: Aggregates, permits: Permits, close: Callable[[int], None]
    ) -> None:
        self._routing = context.routing
        self._metadata = context.metadata
        self._time = context.cluster_time
        self._gates = context.gates
        self._streams = streams
        self._aggregates = aggregates
        self._permits = permits
        self._close = close

        self._lives: dict[QueryKey, _SharedQuery] = {}
        self._begun: Counter[str] = Counter()
        """The number of live queries that each principal has started."""
        self._by_number: dict[int, _SharedQuery] = {}
        """The live queries, by the number of the internal stream that queries the shards."""
        self._watched: dict[int, dict[int, _SharedQuery | None]] = {}
        """The live query of each client stream and watch, or None until the next tick has processed the watch."""

        self._wanted: list[tuple[int, Operation]] = []
        """The client operations received since the last tick."""
        self._opening: dict[Requester, Operation] = {}
        """Those of `_wanted` that open a watch. Credit that is granted in the meantime is added to them."""
        self._stirred: dict[_SharedQuery, None] = {}
        """The queries with pending work, so that a tick can skip thousands of idle ones."""
        self._timers: list[tuple[float, int, _SharedQuery]] = []
        self._order = count()
        self._seen: tuple[int, int] = (-1, 0)
        """The versions of the cluster metadata and shard map for which all queries have been checked or scheduled."""
        self._bytes_left = 0
        """What this tick may still decode and merge."""

        streams.live = self

    def __len__(self) -> int:
        return len(self._lives)

    @property
    def busy(self) -> bool:
        """Whether there are client operations or queries with pending work."""
        return bool(self._wanted or self._stirred)

    @property
    def deadline_ms(self) -> float:
        """When the earliest timer fires."""
        return self._timers[0][0] if self._timers else math.inf

    def tick(self, now_ms: float) -> None:
        """Process client operations and due timers, and advance a bounded number of queries."""
        wanted = self._wanted
        self._wanted = []
        self._opening.clear()
        for number, operation in wanted:
            self._want(number, operation, now_ms)
        if not (self._lives or self._timers):
            return

        seen = (self._metadata.current.version, self._routing.map.version)
        if seen != self._seen:
            self._seen = seen
            self._stirred.update(dict.fromkeys(self._lives.values()))
        while self._timers and self._timers[0][0] <= now_ms:
            at_ms, _, live = heappop(self._timers)
            if live.wakes_ms == at_ms:
                live.wakes_ms = math.inf
                self._stirred[live] = None

        self._bytes_left = MERGED_BYTES
        for live in list(islice(self._stirred, LOOKED_AT_ONCE)):
            if self._bytes_left <= 0:
                break
            del self._stirred[live]
            if live.watchers:
                self._advance(live, now_ms)

    # -- client operations -------------------------------------------------------------------------------------------

    def owns(self, number: int, watch: int) -> bool:
        """Return whether this watch of a stream is a live query."""
        return number in self._watched and watch in self._watched[number]

    def submit(self, number: int, operation: Operation) -> None:
        """Queue an operation that opens or modifies a live query's watch."""
        if operation.kind == Kind.WATCH:
            self._watched.setdefault(number, {}).setdefault(operation.id)
            operation.credit = operation.credit or CREDIT_DEFAULT_BYTES
            self._opening[number, operation.id] = operation
        self._wanted.append((number, operation))

    def grant(self, number: int, watch: int, credit_bytes: int) -> None:
        """Add flow control credit to a watch."""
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
        """End all watches of a stream with `failure`."""
        for watch, live in list(self._watched.get(number, {}).items()):
            if live is not None:
                self._refuse(live.watchers[number, watch], failure)

    def leave(self, number: int) -> None:
        """Remove the watches of a closed stream."""
        for watch in list(self._watched.get(number, ())):
            self._end(number, watch)

    def _want(self, number: int, operation: Operation, now_ms: float) -> None:
        watch = operation.id if operation.kind in (Kind.WATCH, Kind.UNWATCH) else operation.watch
        if not self.owns(number, watch):
            # the other kinds share the watch's ID, which was already answered
            if operation.kind in (Kind.ARGUMENTS, Kind.PRESENT):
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
                error = InvalidArguments(error.message)  # the watch continues unchanged
            failure = failure_for_clients(error)
        if operation.kind != Kind.WATCH or failure is not None:
            self._streams.reply(number, Reply(operation.id, failure=failure))

    def _join(self, asker: Requester, operation: Operation, now_ms: float) -> None:
        """Subscribe a viewer that opens a watch, resumes it over a new connection, or changes its page.

        Raises TooLarge, Overloaded, or an error from `Aggregates.authorize`.
        """
        number, watch = asker
        old = self._watched[number][watch]
        before = old.watchers[asker] if old is not None else None
        if operation.kind == Kind.ARGUMENTS:
            if old is None:
                raise InvalidArguments(f"no watch {watch} is open")
            operation.aggregate = old.question.name
            operation.principal = old.watchers[asker].principal

        operation.page = normalize_query(operation.page or b"{}") if "." in operation.aggregate else b""
        question = self._aggregates.authorize(operation)
        if len(self._watched[number]) > WATCHES_PER_STREAM_MAX:
            raise TooLarge("too many watches on one stream", limit="watches_per_stream_max")

        live = self._lives.get(question)
        if live is None:
            if len(self._lives) >= QUESTIONS_MAX:
                raise Overloaded(f"this node has reached its limit of {QUESTIONS_MAX} live queries", retry_after_ms=1_000)
            if self._begun[operation.principal] >= QUESTIONS_OF_ONE_MAX:
                message = f"{operation.principal} has reached the limit of {QUESTIONS_OF_ONE_MAX} live queries on this node"
                raise Overloaded(message, retry_after_ms=1_000)
            self._begun[operation.principal] += 1
            stream = self._streams.open(self._keep)
            live = _SharedQuery(question, stream, PartialResults(question, stream, self._streams), operation.principal)
            self._lives[question] = self._by_number[stream] = live

        code_hash = self._metadata.space(operation.space).code_hash
        answer_by_ms = now_ms + REMOTE_OPERATION_TIMEOUT_MS
        watcher = _Watcher(asker, operation.principal, operation.credit, operation.version, code_hash, answer_by_ms)
        if before is not None and operation.kind == Kind.ARGUMENTS:
            watcher.credit = before.credit
            watcher.answered = before.answered
        elif before is not None and old is live and operation.index >= 0 and operation.epoch == before.at:
            watcher.state = before.state
            watcher.at = before.at

        if old is not live:
            self._leave(asker)
        self._watched[number][watch] = live
        live.watchers[asker] = watcher
        if question.scope is None:
            self._await_round(live, watcher)
        else:
            if before is not None:
                self._permits.release(before.permit)
            self._request_permit(live, watcher, now_ms)

    def _await_round(self, live: _SharedQuery, watcher: _Watcher) -> None:
        watcher.welcome = False
        live.next.append(watcher)
        self._stirred[live] = None

    def _request_permit(self, live: _SharedQuery, watcher: _Watcher, now_ms: float) -> None:
        question = live.question
        listener = partial(self._on_decision, live, watcher)
        assert question.scope is not None, "only a scoped index needs permits"
        try:
            watcher.permit = self._permits.request(question.space, question.scope, watcher.principal, listener, now_ms)
        except Overloaded as error:
            self._refuse(watcher, failure_of(error))

    def _on_decision(self, live: _SharedQuery, watcher: _Watcher, permit: Permit, now_ms: float) -> None:
        """Start, resume or end a watch. One that is open stays paused for as long as its scope cannot decide."""
        if permit.failure is None:
            self._await_round(live, watcher)
        elif permit.failure.retryable and watcher.answered:
            self._permits.release(permit)
            self._request_permit(live, watcher, now_ms)
        else:
            self._refuse(watcher, permit.failure)

    def _end(self, number: int, watch: int) -> None:
        """Remove a watch."""
        self._leave((number, watch))
        del self._watched[number][watch]
        if not self._watched[number]:
            del self._watched[number]

    def _leave(self, asker: Requester) -> None:
        """Unsubscribe a viewer. After the last one, the query is also closed on all shards."""
        live = self._watched[asker[0]][asker[1]]
        if live is None:
            return
        self._permits.release(live.watchers.pop(asker).permit)
        if not live.watchers:
            del self._lives[live.question], self._by_number[live.number]
            self._begun[live.first] -= 1
            if not self._begun[live.first]:
                del self._begun[live.first]
            self._stirred.pop(live, None)
            live.wakes_ms = math.inf  # invalidate its pending timers
            self._close(live.number)

    # -- partial results ---------------------------------------------------------------------------------------------

    def _keep(self, number: int, events: list[Reply | Delta], _: float) -> None:
        """Queue responses from shards for the next tick."""
        live = self._by_number.get(number)
        if live is not None:
            live.arrived += [event for event in events if isinstance(event, Reply)]
            self._stirred[live] = None

    def _advance(self, live: _SharedQuery, now_ms: float) -> None:
        """Advance one query as far as is currently possible."""
        try:
            code_hash, aggregate, index = self._aggregates.find(live.question.space, live.question.name)
            page = aggregate.page(index, live.question.page) if index else None
        except ClusterError as error:
            self._fail(live, failure_for_clients(error), now_ms)
            return

        if page is not None and ((page.personal and not live.question.who) or page.scope != live.question.scope):
            self._divide(live, now_ms)
            return
        if not any(watcher.is_permitted for watcher in live.watchers.values()):
            return  # a stranger must not be able to time a search of the rows

        answer = aggregate.total(live.question.hides_count) if page is None else page
        if not live.parts.fits(self._routing.map, code_hash):
            if code_hash != live.code_hash:  # the new gate may deny access, and results may have a different shape
                live.code_hash = code_hash
                live.answer = None
            live.parts.reshape(self._routing.map, code_hash, now_ms)
        while live.arrived and self._bytes_left > 0 and not live.parts.unmerged:
            reply = live.arrived.pop(0)
            self._bytes_left -= len(reply.payload)
            failure = live.parts.take(reply, answer, now_ms, live.next_ms)
            if failure is not None:
                self._fail(live, failure, now_ms)

        if live.parts.whole:
            self._merge(live, aggregate, answer, now_ms)
        self._serve(live, aggregate, now_ms)
        if not live.watchers:
            return  # all viewers were rejected, and the query's stream is closed

        if live.next and not live.coming:
            live.coming = live.next
            live.next = []
            live.parts.begin_round(now_ms)
        live.parts.ask(now_ms)
        if live.late or live.arrived or live.parts.unmerged:
            self._stirred[live] = None
        shows = live.parts.changed and live.parts.whole
        self._wake(live, min(live.parts.deadline_ms, live.next_ms if shows else math.inf))

    def _divide(self, live: _SharedQuery, now_ms: float) -> None:
        """Subscribe each viewer again, because new code has made this index personal, or has changed its scope."""
        for watcher in list(live.watchers.values()):
            self._rejoin(live, watcher, now_ms)

    def _rejoin(self, live: _SharedQuery, watcher: _Watcher, now_ms: float) -> None:
        """Move a viewer to the query that the latest code gives it."""
        again = Operation(0, Kind.ARGUMENTS, live.question.space, "", watcher.principal)
        again.page = live.question.page
        again.version = watcher.version
        try:
            self._join(watcher.asker, again, now_ms)
        except ClusterError as error:
            self._refuse(watcher, failure_for_clients(error))

    def _wake(self, live: _SharedQuery, at_ms: float) -> None:
        if at_ms < live.wakes_ms:
            live.wakes_ms = at_ms
            heappush(self._timers, (at_ms, next(self._order), live))

    def _fail(self, live: _SharedQuery, failure: Failure, now_ms: float) -> None:
        """Handle a failed query. A retryable failure ends only the watches that have waited too long to open, any other ends
        all.
        """
        concerned = [*live.coming, *live.next] if failure.retryable else list(live.watchers.values())
        for watcher in filter(live.has, concerned):
            if not failure.retryable or (not watcher.answered and now_ms >= watcher.answer_by_ms):
                self._refuse(watcher, failure)
        # outages can last hours
        live.coming = list(filter(live.has, live.coming))
        live.next = list(filter(live.has, live.next))
        if live.watchers:
            self._wake(live, now_ms + PACE_MS)

    # -- publishing --------------------------------------------------------------------------------------------------

    def _merge(self, live: _SharedQuery, aggregate: DeclaredAggregate, answer: LiveResult, now_ms: float) -> None:
        """Merge the partial results into the empty `answer`, if the next update is due or a new viewer is waiting."""
        comes = bool(live.coming) and not live.parts.round_runs
        shows = now_ms >= live.next_ms and not live.late
        early = b""

        if live.parts.unmerged or (live.parts.changed and (shows or comes)):
            self._bytes_left -= live.parts.merge(answer, self._bytes_left)
            if live.parts.unmerged or live.parts.merged is None:
                return
            answer = live.parts.merged
            about = live.parts.about(live.question.hides_count)
            patch = answer.changes(live.answer) if live.answer is not None else []
            patch += [
                {"op": "replace", "path": f"/{name}", "value": value}
                for name, value in about.items()
                if value != live.about.get(name, value)
            ]
            differs = bool(patch) or live.ahead  # a result that was sent early may have been reverted since
            if live.answer is None or (differs and shows):
                live.patch = b"" if live.answer is None else _encode(patch)
                live.answer = answer
                live.about = about
                live.view = b""
                live.ahead = False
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

        if comes and (not early or len(live.coming) <= SERVED_AT_ONCE):  # a larger group waits for the next update
            for watcher in filter(live.has, live.coming):
                watcher.welcome = True
                if not early:
                    live.late.append(watcher)
                elif self._admits(live, aggregate, watcher, now_ms):
                    watcher.state = -live.state
                    live.ahead = True
                    self._tell(live, watcher, self._position(live, now_ms), early)
                    self._open(live, watcher)
            live.coming = []

    def _position(self, live: _SharedQuery, now_ms: float) -> int:
        """Return the position of the current result, which is at least any that a client received from another gateway."""
        live.at = max(live.at, self._time.read(now_ms))
        return live.at

    def _serve(self, live: _SharedQuery, aggregate: DeclaredAggregate, now_ms: float) -> None:
        """Send updates to a bounded number of the viewers that may be behind."""
        if live.answer is None:
            live.late.clear()  # the first result goes to all viewers anyway
            return
        for _ in range(min(SERVED_AT_ONCE, len(live.late))):
            watcher = live.late.popleft()
            if not (watcher.welcome and live.has(watcher) and self._admits(live, aggregate, watcher, now_ms)):
                continue
            if live.lacks(watcher) and (watcher.credit > 0 or not watcher.answered):
                if live.patch and watcher.state == live.state - 1 != _NONE:
                    self._tell(live, watcher, live.at, b"")
                else:
                    live.view = live.view or _encode({**live.about, **live.answer.result()})
                    self._tell(live, watcher, self._position(live, now_ms), live.view)
                watcher.state = live.state
            self._open(live, watcher)

    def _admits(self, live: _SharedQuery, aggregate: DeclaredAggregate, watcher: _Watcher, now_ms: float) -> bool:
        """Return whether a viewer may see the result now. End the watch if the gate of the result's code denies it."""
        if watcher.code_hash != live.code_hash:
            if not self._gates.admits(aggregate.admits, live.question.space, watcher.principal):
                self._refuse(watcher, failure_of(PermissionDenied("access denied by the aggregate's gate")))
                return False
            if aggregate.hides_count != live.question.hides_count:
                self._rejoin(live, watcher, now_ms)
                return False
            watcher.code_hash = live.code_hash
        return watcher.is_permitted

    def _tell(self, live: _SharedQuery, watcher: _Watcher, at: int, view: bytes) -> None:
        """Send the full `view`, or the current patch if `view` is empty."""
        number, watch = watcher.asker
        if view:
            delta = Delta(watch, 0, 0, at, 0, reset=True, body=Relayed(view), arguments=watcher.version)
            delta.code = code_name(live.code_hash)  # a code change always results in a full view
        else:
            delta = Delta(watch, watcher.at, 0, at, 0, body=Relayed(live.patch))
            delta.from_arguments = delta.arguments = watcher.version
        watcher.at = at
        watcher.credit -= delta.credit_bytes
        self._streams.tell(number, delta)

    def _open(self, live: _SharedQuery, watcher: _Watcher) -> None:
        """Notify the client that its watch is open, unless that has already happened."""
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
