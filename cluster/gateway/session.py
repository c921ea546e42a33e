"""Sessions: many operations and watches of a client over one stream. This is the fastest way to use the cluster.

The operations of a frame go to the backend in one submit. Everything that was delivered since the last write goes to the client
in one frame. There is no coroutine, task or future for an operation.

`Session` knows no transport. It takes frames, and says when there are events to write: see `session_grpc.py`.

A session can outlive its connection: `lost` leaves everything open, and the client goes on over the next connection. Nothing
waits for it meanwhile. It sends again what was not answered, and opens its watches again where it was.

Invariants
- What a stream can make the gateway hold is bounded: open operations (until their reply was passed on), watches and their
  credit, and bytes that wait to be written. With many such bytes the stream is not to be read. With too many it ends with a
  typed error.
- Events are sent in the order in which the backend delivered them. Only a refusal made here may come earlier, because
  its operation never reached the backend.
- What a lost connection had asked for is never told to the next one.

The client retries and numbers its commands; the document's session table recognises repeats. The gateway does neither.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.errors import ClusterError, InvalidRequest, Overloaded, TooLarge
from cluster.gateway.backend import Backend, Stream
from cluster.gateway.codec import (
    arguments_operation,
    payload_too_large,
    present_operation,
    send_run,
    session_operation,
    unwatch_operation,
    watch_operation,
)
from cluster.gateway.identity import Caller, scoped_session
from cluster.gateway.limits import BURST_BYTES_MAX, CLIENT_NAME_BYTES_MAX, NUMBER_MAX, Limits
from cluster.gateway.logins import LoginProvider
from cluster.payloads import Stateless
from cluster.session.failures import failure_of
from cluster.session.identity import check_identity
from cluster.session.operations import Delta, Operation, Reply
from cluster.v1 import documents_pb2 as wire

if TYPE_CHECKING:
    from cluster.gateway.stream_token import StreamToken

_encode = msgspec.json.encode

Clock = Callable[[], int]
"""Unix milliseconds."""


@dataclass(frozen=True, slots=True)
class Dependencies:
    """What a client is told about the cluster. gateways: addresses of other nodes, where it can go on when this one fails.

    nodes: addresses of all nodes, dead ones too: their pages may connect here.
    sites: origins whose pages may connect too, each with the only spaces that they may use.
    logins: where people can log in.
    has_page: whether some code of a space may have files that are for everybody.
    """

    cluster_id: str = ""
    gateways: Sequence[str] = ()
    nodes: Sequence[str] = ()
    sites: Mapping[str, frozenset[str]] = field(default_factory=dict)
    logins: Sequence[LoginProvider] = ()
    has_page: Callable[[str], bool] = lambda space: False


EVENT_OVERHEAD_BYTES: Final = 64
"""Counted for an event beside its payload, for what it takes in memory and on the wire."""
OVERLOADED_RETRY_MS: Final = 50
TAKING_MS: Final = 2_000
TAKEN_PART: Final = 8
"""A reader for whom too much waits is slow if it takes less than this part of `outgoing_bytes_max` within `TAKING_MS`."""
STOPPING: Final = "STOPPING"
"""Why a gateway sends all its clients away. The other reason is `cluster.session.spreading.BALANCING`."""
MOVING_S: Final = 5.0
"""How long a client that was asked to go elsewhere is still served here. Pages try an address for three seconds."""


def goaway(reason: str, gateways: Sequence[str], retry_after_ms: int = 0) -> wire.SessionResponse:
    """Tells a client to go on at one of these gateways."""
    return wire.SessionResponse(goaway=wire.GoAway(reason=reason, retry_after_ms=retry_after_ms, gateways=gateways))


class _Watch:
    """An open watch: its document, and how many bytes may be sent before the client grants more."""

    __slots__ = ("credit", "ending", "key", "space")

    def __init__(self, space: str, key: str, credit: int) -> None:
        self.space = space
        self.key = key
        self.credit = credit
        self.ending = False


class Session:
    """What a client has open, from the first frame to `close`."""

    def __init__(self, backend: Backend, limits: Limits, caller: Caller, clock_ms: Clock) -> None:
        self._backend = backend
        self._limits = limits
        self._caller = caller
        self._principal = caller.principal
        self._clock_ms = clock_ms
        self._arrived: Callable[[], None]
        self._failed: Callable[[ClusterError], None]
        self._identity = b""
        self.takes_runs = False
        """Whether the client understands runs of replies."""
        self._stream: Stream | None = None
        self._open: set[int] = set()
        self._watches: dict[int, _Watch] = {}
        self._ending = 0
        """How many of the watches are ending. They count as open operations, and leave their place to other watches."""
        self.left: set[int] = set()
        """Operations and watches of a connection that was lost. A watch leaves this set when it is opened again."""
        self._outgoing: list[Reply | Delta] = []
        self._outgoing_bytes = 0
        self._much_since_ms = 0
        """Since when more than `outgoing_bytes_max` waits, or when the reader was last found fast enough; 0 if less waits."""
        self._taken_bytes = 0
        """That the reader took since then."""

    def open(
        self,
        first: wire.SessionRequest,
        dependencies: Dependencies,
        arrived: Callable[[], None],
        failed: Callable[[ClusterError], None],
        proof: StreamToken | None = None,
    ) -> wire.SessionResponse:
        """Begin over a connection, or go on over another one, with its first frame. Returns what the client is told first, see
        `opened`. `take` has to follow, for the frame's operations.

        arrived: called when there are events to write; it may be called while `take` runs. failed: called with the error with
        which the connection has to end. Raises ClusterError.
        """
        if not first.HasField("open"):
            raise InvalidRequest("the first frame of a session must carry `open`")
        self._enter(first.open)
        self._arrived, self._failed = arrived, failed
        if self._stream is None:
            self._stream = self._backend.open(self._deliver, self._principal)
        else:
            self.lost()
        return self.opened(dependencies, proof)

    def opened(self, dependencies: Dependencies, proof: StreamToken | None) -> wire.SessionResponse:
        """What the client is told when the session begins, and after each newer token. proof: None without a token."""
        limits, now_ms = self._limits, self._clock_ms()
        opened = wire.Opened(
            frame_bytes_max=limits.frame_bytes_max,
            operations_max=limits.operations_max,
            open_operations_max=limits.open_operations_max,
            watches_max=limits.watches_max,
            payload_bytes_max=limits.payload_bytes_max,
            time_ms=now_ms,
            takes_runs=True,
            takes_users=True,
            gateways=dependencies.gateways,
            cluster_id=dependencies.cluster_id,
            principal=self._principal,
            token_expires_ms=0 if proof is None else proof.expires_ms(now_ms),
        )
        return wire.SessionResponse(opened=opened)

    def lost(self) -> None:
        """The connection is gone. What it had open stays, for when the client goes on over another one."""
        self.left = {*self._open, *self._watches}
        waiting, self._outgoing, self._outgoing_bytes = self._outgoing, [], 0
        self._much_since_ms = 0
        for event in waiting:
            self._drops(event)

    def end_left(self, left: set[int]) -> None:
        """End the watches that the client has not opened again. left: the set of the return whose time is over."""
        if left is not self.left:
            return  # the connection was lost once more, and the next return has time of its own
        ended = [self._end(watch) for watch in sorted(left & self._watches.keys()) if not self._watches[watch].ending]
        if ended and self._stream is not None:
            self._stream.submit(ended)

    def close(self) -> None:
        """The client is done, and everything that it had open ends."""
        if self._stream is not None:
            self._stream.close()
            self._stream = None
        self._outgoing = []
        self._arrived = self._failed = _nobody  # the connection and its session would keep each other

    # -- requests ----------------------------------------------------------------------------------------------------

    def _enter(self, request: wire.Open) -> None:
        check_identity("the session", request.session, self._clock_ms())
        if len(request.client_name.encode()) > CLIENT_NAME_BYTES_MAX:
            raise TooLarge(f"a client name has at most {CLIENT_NAME_BYTES_MAX} bytes", limit="client_name_bytes_max")
        self._identity = scoped_session(self._principal, request.session)
        self.takes_runs |= request.takes_runs

    def take(self, frame: wire.SessionRequest) -> None:
        """Submit the operations of one frame in their order, and refuse invalid ones. Raises ClusterError to end the stream."""
        if frame.HasField("open"):
            self._enter(frame.open)
        operations = frame.operations
        count = len(operations) + sum(max(1, len(run.payloads)) for run in frame.sends)
        if count > self._limits.operations_max:
            error = TooLarge(
                f"a frame carries at most {self._limits.operations_max} operations, this one has {count}",
                limit="operations_max",
            )
            if count > self._limits.open_operations_max:
                raise error  # millions fit into a frame, and to refuse each would take a minute
            for identifier in [operation.id for operation in operations] + [id for run in frame.sends for id in _ids_of(run)]:
                self._refuse(identifier, error)
            return
        principal = self._principal
        limited = self._caller.spaces
        identity = self._identity
        open_operations = self._open
        open_max = self._limits.open_operations_max
        payload_max = self._limits.payload_bytes_max
        submitted: list[Operation] = []
        grants: list[wire.Operation] = []
        for operation in operations:
            kind = operation.WhichOneof("request")
            identifier = operation.id
            if kind == "grant":
                grants.append(operation)
                continue
            if kind == "unwatch":
                self._unwatch(identifier, submitted)
                continue
            if (identifier in open_operations or identifier in self._watches) and not self._is_back(identifier, kind):
                # The client would take a refusal with this id for the reply to the other operation. So the stream ends.
                raise InvalidRequest(f"operation id {identifier} is in use")
            try:
                if kind is None:
                    raise InvalidRequest("the operation says nothing of what is wanted")
                if not 0 < identifier <= NUMBER_MAX:
                    raise InvalidRequest(f"operation id {identifier} is 0 or too large")
                if len(open_operations) >= open_max and identifier not in self._watches:
                    raise self._too_many_open()
                if kind == "watch":
                    submitted.append(self._watch(operation))
                elif kind == "arguments":
                    submitted.append(self._arguments(operation))
                elif kind == "present":
                    watching = self._watching(operation.present.watch)
                    submitted.append(present_operation(operation, watching.space, watching.key, principal))
                else:
                    if limited:
                        self._caller.check(operation.document.space)
                    submitted.append(session_operation(operation, kind, principal, identity, payload_max))
                open_operations.add(identifier)
            except ClusterError as error:
                if identifier in self._watches:
                    submitted.append(self._end(identifier))  # it was open before, with what was valid then
                self._refuse(identifier, error)
        for run in frame.sends:
            submitted += self._take_run(run)
        if submitted:
            assert self._stream is not None
            follow = self._stream.follow
            if follow is not None and frame.traces:
                follow({trace.operation: trace.parent for trace in frame.traces})
            self._stream.submit(submitted)
        for grant in grants:  # last, because the frame may open their watches
            self._grant(grant.id, grant.grant.credit_bytes)

    def _take_run(self, run: wire.SendRun) -> list[Operation]:
        """The operations of a run. Refuses those that cannot be submitted. Raises InvalidRequest to end the stream."""
        ids = _ids_of(run)
        open_operations = self._open
        if not open_operations.isdisjoint(ids) or (self._watches and not self._watches.keys().isdisjoint(ids)):
            raise InvalidRequest(f"an operation id from {ids.start} to {ids.stop - 1} is in use")
        if ids.start == 0 or ids.stop > NUMBER_MAX:
            raise InvalidRequest(f"operation id {ids.start} is 0 or too large")
        try:
            self._caller.check(run.document.space)
            operations = send_run(run, self._principal, self._identity)
        except ClusterError as error:
            for identifier in ids:
                self._refuse(identifier, error)
            return []
        submitted: list[Operation] = []
        for operation in operations:
            if len(operation.payload) > self._limits.payload_bytes_max:
                self._refuse(operation.id, payload_too_large(operation.payload, self._limits.payload_bytes_max))
            elif len(open_operations) >= self._limits.open_operations_max:
                self._refuse(operation.id, self._too_many_open())
            else:
                open_operations.add(operation.id)
                submitted.append(operation)
        return submitted

    def _too_many_open(self) -> Overloaded:
        most = self._limits.open_operations_max
        return Overloaded(
            f"{most} operations of this session wait for their reply",
            retry_after_ms=OVERLOADED_RETRY_MS,
            limit="open_operations_max",
        )

    def _is_back(self, identifier: int, kind: str | None) -> bool:
        """Whether this opens a watch again that a lost connection had."""
        watch = self._watches.get(identifier)
        return kind == "watch" and identifier in self.left and watch is not None and not watch.ending

    def _watch(self, request: wire.Operation) -> Operation:
        before = self._watches.get(request.id)
        if before is None and len(self._watches) - self._ending >= self._limits.watches_max:
            raise TooLarge(
                f"a session has at most {self._limits.watches_max} watches: end one, or open another session",
                limit="watches_max",
            )
        self._caller.check(request.document.space)
        watch = request.watch
        resume = watch.resume_after if watch.HasField("resume_after") else None
        given = (watch.arguments, watch.arguments_version, watch.presence, watch.query)
        operation = watch_operation(request.document, resume, watch.credit_bytes, self._principal, self._limits, *given)
        operation.id = request.id
        if before is not None and (before.space, before.key) != (operation.space, operation.key):
            raise InvalidRequest(f"the id {request.id} is of a watch of {before.space}/{before.key}")
        self.left.discard(request.id)
        self._watches[request.id] = _Watch(operation.space, operation.key, operation.credit)
        return operation

    def _arguments(self, request: wire.Operation) -> Operation:
        watch = self._watching(request.arguments.watch)
        return arguments_operation(request, watch.space, watch.key, self._principal)

    def _watching(self, identifier: int) -> _Watch:
        watch = self._watches.get(identifier)
        if watch is None or watch.ending:
            raise InvalidRequest(f"no watch with id {identifier} is open")
        return watch

    def _unwatch(self, identifier: int, submitted: list[Operation]) -> None:
        watch = self._watches.get(identifier)
        if watch is None and identifier not in self._open:
            self._put([Reply(identifier)])  # the watch ended while this request was on its way
            return
        if watch is None or (watch.ending and identifier not in self.left):
            raise InvalidRequest(f"no watch with id {identifier} is open")
        self.left.discard(identifier)
        if not watch.ending:
            submitted.append(self._end(identifier))

    def _end(self, identifier: int) -> Operation:
        """What ends an open watch."""
        watch = self._watches[identifier]
        self._ending += not watch.ending
        watch.ending = True
        self._open.add(identifier)
        return unwatch_operation(identifier, watch.space, watch.key, self._principal)

    def _forget(self, identifier: int) -> None:
        """A watch has ended, if this is one."""
        watch = self._watches.pop(identifier, None)
        if watch is not None and watch.ending:
            self._ending -= 1

    def _grant(self, identifier: int, credit_bytes: int) -> None:
        watch = self._watches.get(identifier)
        if watch is None or watch.ending:
            return  # the watch ended while the grant was on its way
        credit = min(credit_bytes, self._limits.watch_credit_bytes_max - watch.credit)
        if credit > 0:
            watch.credit += credit
            assert self._stream is not None
            self._stream.grant(identifier, credit)

    def _refuse(self, identifier: int, error: ClusterError) -> None:
        self._put([Reply(identifier, failure=failure_of(error))])

    # -- responses ---------------------------------------------------------------------------------------------------

    @property
    def crowded(self) -> bool:
        """Whether so much waits to be written that the stream is not to be read."""
        return self._outgoing_bytes > self._limits.outgoing_bytes_pause

    @property
    def waiting(self) -> bool:
        """Whether there is something to write."""
        return bool(self._outgoing)

    @property
    def idle(self) -> bool:
        """Whether nothing is open or waits to be written."""
        return not self._open and not self._watches and not self._outgoing

    def awaits(self, identifier: int) -> bool:
        """Whether the reply to this operation has not been taken yet."""
        return identifier in self._open

    @property
    def outgoing_bytes(self) -> int:
        """How much waits to be written."""
        return self._outgoing_bytes

    def take_events(self, taken: int = 0) -> tuple[list[Reply | Delta], int]:
        """The events for the next frame, and what to tell `written` when it has left. Empty if nothing waits.

        taken: how many bytes others have in this frame. Then it may be empty for lack of room, too.
        """
        size_max = self._limits.response_frame_bytes - taken
        open_operations = self._open
        watches = self._watches
        size = 0
        end = 0
        for event in self._outgoing:
            event_size = _size_of(event)
            if (size or taken) and size + event_size > size_max:
                break
            if isinstance(event, Reply):
                open_operations.discard(event.id)
                if watches and (watch := watches.get(event.id)) is not None:
                    if watch.ending or event.failure is not None:
                        self._forget(event.id)
                    elif self._stream is not None:
                        event.payload = Stateless(_encode(self._stream.connection(self._principal, event.id)))
            elif (watch := watches.get(event.watch)) is not None:
                watch.credit -= event.credit_bytes
                if event.failure is not None:
                    self._forget(event.watch)
            size += event_size
            end += 1
        events = self._outgoing
        self._outgoing = events[end:]  # mostly empty
        if self._outgoing:
            del events[end:]
        return events, size

    def written(self, size: int) -> None:
        """A frame with so many bytes of events has left."""
        self._outgoing_bytes -= size
        self._taken_bytes += size
        if self._outgoing_bytes <= self._limits.outgoing_bytes_max:
            self._much_since_ms = 0

    def _deliver(self, batch: list[Reply | Delta]) -> None:
        """Take everything that one turn of the backend produced for this stream. Never blocks."""
        if self.left:
            batch = [event for event in batch if not self._drops(event)]
        if batch:
            self._put(batch)

    def _drops(self, event: Reply | Delta) -> bool:
        """Whether this is for a connection that was lost. What it ends has ended all the same."""
        identifier = event.id if isinstance(event, Reply) else event.watch
        if identifier not in self.left:
            return False
        watch = self._watches.get(identifier)
        if isinstance(event, Reply):
            self._open.discard(identifier)
        if watch is None or event.failure is not None or (watch.ending and isinstance(event, Reply)):
            self.left.discard(identifier)
            self._forget(identifier)
        return True

    def _put(self, batch: list[Reply | Delta]) -> None:
        self._outgoing += batch
        self._outgoing_bytes += sum(map(_size_of, batch))
        if self._outgoing_bytes > self._limits.outgoing_bytes_max and self._is_slow():
            self._outgoing = []
            self._failed(
                Overloaded(
                    f"more than {self._limits.outgoing_bytes_max} bytes wait, and this reader takes them too slowly",
                    retry_after_ms=OVERLOADED_RETRY_MS,
                    limit="outgoing_bytes_max",
                )
            )
        else:
            self._arrived()

    def _is_slow(self) -> bool:
        """Whether the reader is to blame that too much waits. One turn can bring more than any reader takes until the next."""
        now_ms, most = self._clock_ms(), self._limits.outgoing_bytes_max
        if self._outgoing_bytes > max(BURST_BYTES_MAX, most):
            return True
        if self._much_since_ms and now_ms - self._much_since_ms < TAKING_MS:
            return False
        slow = self._much_since_ms > 0 and self._taken_bytes < most // TAKEN_PART
        self._much_since_ms, self._taken_bytes = now_ms, 0
        return slow


def _size_of(event: Reply | Delta) -> int:
    """About how many bytes an event has in a frame. A refusal may carry more than any answer."""
    size = EVENT_OVERHEAD_BYTES + (len(event.payload) if isinstance(event, Reply) else event.credit_bytes)
    if (failure := event.failure) is not None:
        size += sum(len(text.encode(errors="replace")) for text in (failure.message, *failure.details.values()))
    return size


def _nobody(*_: object) -> None:
    """Hears what a session tells after its end."""


def _ids_of(run: wire.SendRun) -> range:
    return range(run.first_id, run.first_id + len(run.payloads))
