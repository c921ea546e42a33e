"""The I/O driver of a client session. It keeps one stream open, and reconnects to another gateway when the stream ends.

`cluster.foundation.session.client.ClientSession` decides what to send, and this module provides the socket and the clock.
Operations issued in one event loop iteration are batched into one frame. While a frame is being written, new operations
accumulate for the next.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import random
import weakref
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from cluster.client import traces
from cluster.client.connection.codec import decode_events, decode_limits, encode_frame
from cluster.client.connection.connect_limiter import ConnectLimiter, ConnectPermit
from cluster.client.connection.gateway_liveness import GatewayLiveness, GatewayLivenessRegistry
from cluster.client.connection.handshake import HandshakeFailed, why_failed
from cluster.client.connection.heartbeat import SESSION_PROBE, monitor
from cluster.client.connection.hedging import GatewayHedge
from cluster.client.connection.identified import IdentifiedDocuments
from cluster.client.connection.loop_affinity import LoopAffinity
from cluster.client.connection.opening import timeout_without
from cluster.client.connection.pool import ConnectionPool, PooledConnection, SessionCall, pacer_for, stream_of
from cluster.client.connection.redirects import Redirects
from cluster.client.connection.slow_start import FIRST_ROUND_BYTES, SlowStart
from cluster.client.connection.token_refresh import TokenRefresher
from cluster.client.credentials import Credentials, Metadata
from cluster.client.failures import NO_REFUSALS, error_of_rpc, is_from_node
from cluster.client.tally_coalescing import TallyCoalescer
from cluster.client.watch import DeltaBuffer, Watch
from cluster.errors import Applied, ClusterError, LeaderOutOfReach, OutcomeUnknown, Unavailable
from cluster.foundation.http2.client.call import StreamCall
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.http2.client.dialling import DialProgress
from cluster.foundation.http2.status import RpcError
from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_events import (
    Answered,
    ArgumentsChanged,
    ArgumentsRefused,
    Changed,
    Connected,
    Consumed,
    Disconnected,
    Effects,
    Event,
    Frame,
    Intent,
    PresenceChanged,
    Received,
    Settings,
    Submitted,
    TimerFired,
    WatchClosed,
    WatchOpened,
)
from cluster.foundation.session.client_gateways import Gateways
from cluster.foundation.session.failures import error_of, failure_of
from cluster.foundation.session.identity import RANDOM_BYTES, new_identity
from cluster.foundation.session.operations import Failure, Reply
from cluster.foundation.session.runs import Runs
from cluster.foundation.session.spreading import BALANCING
from cluster.ids import DocumentId
from cluster.v1 import documents_pb2 as wire

logger = logging.getLogger(__name__)

CLIENT_NAME: Final = "moot-python"
BACKOFF_MIN_MS: Final = 20
BACKOFF_MAX_MS: Final = 1000
STABLE_MS: Final = 1000
"""A stream that stayed open this long does not count as a failure, so the client reconnects without backoff."""
FIRST_TRIED_MAX: Final = 3
"""The number of addresses that share the initial connection timeout, in case one of them hangs."""


class Connection:
    """The driver of one client session, which maintains a stream to a gateway and fails over when the stream breaks.

    `start` returns once the first stream is open, and `stop` ends the session.

    near: a document whose leader the session follows.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        credentials: Credentials,
        settings: Settings,
        open_timeout_ms: int,
        clock_ms: Callable[[], int],
        lines: ConnectionPool | None = None,
        near: DocumentId | None = None,
    ) -> None:
        self._near = near
        self._credentials = credentials
        self.lines = lines or ConnectionPool(credentials)
        self._open_timeout_ms = open_timeout_ms
        self._random = random.Random()
        self._gateways = Gateways(addresses, self._random.random)
        self._redirects = Redirects(self._gateways, self._follow_redirect)
        self._second = GatewayHedge(self._gateways, self.lines, self._is_silent, self._fail_over)
        self._loop = asyncio.get_running_loop()
        self._own_loop = LoopAffinity()
        self.check_use = self._own_loop.check
        """Raises WrongLoop or ForkedProcess if the session cannot be used from the calling context."""
        self._began_ms = clock_ms() - self._loop.time() * 1000
        """The Unix time at which the loop's clock was zero, according to the most recent gateway. The local wall clock can
        jump, and gateways reject session IDs with future timestamps.
        """
        self._session = ClientSession(self._make_session, self._random.random, settings)
        self._intents: list[Intent] = []
        self._futures: dict[int, asyncio.Future[Reply]] = {}
        self._last_ticket = 0
        self._watches: dict[int, DeltaBuffer] = {}
        self._frames: list[Frame] = []
        self._writing = False
        self._wanted = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = math.inf
        """When the timer fires. It is tracked here because uvloop's handle has no time for a timer that is already due."""
        self._line: PooledConnection | None = None
        """The HTTP/2 connection of the open stream."""
        self._call: SessionCall | None = None
        self._serving: asyncio.Task[None] | None = None
        self._first: asyncio.Future[None] | None = None
        """The outcome of opening the first stream, while `start` is waiting for it."""
        self._was_open = False
        self._closed = False
        self._openings = ConnectLimiter.of_this_loop()
        self._pulses = GatewayLivenessRegistry.of_this_loop()
        self._pulse = GatewayLiveness()
        """The liveness record of the current gateway."""
        self._permit: ConnectPermit
        """The permit for the current connection attempt.

        All attempts of `start` share one, so it never times out in the queue.
        """
        self._sent_on = False
        """Whether the session has been redirected to a specific gateway."""
        self._last_error: ClusterError | None = None
        """The error that ended the previous stream."""
        self._dial = DialProgress()
        """The progress of the latest attempt to connect."""
        self._over: Failure | None = None
        """The failure that ended the session permanently."""
        self._opened_s = math.inf
        """When the stream was opened; infinite until a gateway accepts it."""
        self._resumes = False
        """Whether the last open stream led through a proxy, so that its gateway was asked to keep the session after a cut."""
        self._was_cut = False
        """Whether a proxy ended the last open stream."""
        self._pacer: SlowStart | None = None
        """The pacer of the last open stream, if that followed a cut."""
        self._newer_token = ""
        """A refreshed token that has yet to be sent on the stream."""
        self.renewal = TokenRefresher(credentials, self._send_token)
        self.identified = IdentifiedDocuments()
        self.on_end: set[Callable[[], object]] = set()
        """Callbacks that cancel this client's other streams to the same gateway when the session leaves it."""
        self.additions: dict[tuple[str, str, str], TallyCoalescer[Any]] = {}
        """The increment coalescer of each tally that has pending increments."""
        self.address = ""

    async def start(self) -> None:
        """Open the first stream. Raises the cluster's error, ForkedProcess, or Unavailable if no gateway responds in time."""
        self.check_use()
        with contextlib.suppress(Unavailable):
            await self._credentials.metadata()  # outside the timeout, because it may require an interactive login

        self._permit = await self._openings.acquire()
        self._first = self._loop.create_future()
        self._begin()

        try:
            async with asyncio.timeout(self._open_timeout_ms / 1000):
                await asyncio.shield(self._first)
        except TimeoutError:
            await self.stop()
            cause = self._dial.slow_lookup
            if not cause and self._last_error:
                cause = self._last_error.message
            why = f": {cause}" if cause else ""
            raise Unavailable(f"none of {self._gateways} responded within {self._open_timeout_ms} ms{why}") from (
                self._last_error and self._last_error.__cause__
            )
        except BaseException:
            await self.stop()
            raise
        finally:
            self._first = None

    @property
    def _is_starting(self) -> bool:
        return self._first is not None and not self._first.done()

    def _tell_start(self, error: BaseException | None) -> bool:
        """Report the outcome of the first stream to `start`. Returns False if `start` is no longer waiting."""
        if self._first is None or self._first.done():
            return False
        if error is None:
            self._first.set_result(None)
        else:
            self._first.set_exception(error)
        return True

    def _begin(self) -> None:
        """Start the task that keeps a stream open."""
        self._serving = asyncio.ensure_future(self._serve())
        self._serving.add_done_callback(self._on_serving_done)

    async def stop(self) -> None:
        """End the session and its watches. Pending operations fail, with OUTCOME_UNKNOWN if they may have executed."""
        if self._own_loop.is_forked:
            return  # the session belongs to the parent process
        self.check_use()
        self._closed = True
        try:
            await self._redirects.stop()
            await self._second.stop()
            if self._serving is not None:
                self._serving.cancel()
                await asyncio.gather(self._serving, return_exceptions=True)
        finally:
            self.stop_nowait()

    def stop_nowait(self) -> None:
        """Like `stop`, but for a cancelled task that cannot wait. The connection closes shortly afterwards."""
        if self._own_loop.is_forked:
            return
        self.check_use()
        self._closed = True
        if self._serving is not None:
            self._serving.cancel()
        self._stop_timer()
        self._over = self._over or failure_of(Unavailable("the client was closed"))
        self._answer_all(self._over, "the client was closed before the response arrived")
        for arrivals in self._watches.values():
            arrivals.close()
        self._watches.clear()

    def _on_serving_done(self, serving: asyncio.Task[None]) -> None:
        """Handle the exit of the reconnect task. If it crashed, fail all pending operations and watches."""
        self._serving = None
        error = None if serving.cancelled() else serving.exception()
        if error is None:
            return
        if self._tell_start(error):
            return
        logger.error("the session has failed", exc_info=error)
        self._end(failure_of(Unavailable(f"this client has failed: {error!r}")))

    def _end(self, failure: Failure) -> None:
        """End the session permanently, so that operations and watches fail immediately instead of timing out."""
        self._over = failure
        self._answer_all(failure, f"the client was rejected before the response arrived: {failure.message}")
        for arrivals in self._watches.values():
            arrivals.end(failure)
        self._watches.clear()

    def _answer_all(self, failure: Failure, why: str) -> None:
        """Fail all pending operations with `failure`, or with OUTCOME_UNKNOWN (message: `why`) if they may have executed."""
        in_doubt = self._session.in_doubt
        for ticket, future in self._futures.items():
            if not future.done():
                unknown = failure_of(OutcomeUnknown(why)) if ticket in in_doubt else None
                future.set_result(Reply(0, failure=unknown or failure))
        self._futures.clear()

    def submit(self, intent: Intent) -> asyncio.Future[Reply]:
        """Issue an operation. It is sent in one batch with the other operations of this event loop iteration.

        Raises WrongLoop or ForkedProcess.
        """
        self.check_use()
        future: asyncio.Future[Reply] = self._loop.create_future()
        if self._over is not None:
            future.set_result(Reply(0, failure=self._over))
            return future
        self._last_ticket += 1
        intent.ticket = self._last_ticket
        intent.traceparent = traces.current()
        self._futures[intent.ticket] = future
        if not self._intents:
            self._loop.call_soon(self._submit_collected)
        self._intents.append(intent)
        self._note_use()
        return future

    def watch(
        self,
        space: str,
        key: str,
        epoch: int,
        index: int,
        arguments: bytes = b"",
        refusals: Mapping[str, type[Exception]] = NO_REFUSALS,
        query: str = "",
        *,
        wait: bool = False,
    ) -> Watch:
        """Subscribe to a document or a query. For `refusals`, see `failures.error_of`. Raises WrongLoop or ForkedProcess."""
        self.check_use()
        self._last_ticket += 1
        name = self._last_ticket

        def close() -> None:
            if self._own_loop.is_forked:
                return  # the watch belongs to the parent process
            self.check_use()
            self._unwatch(name)

        def on_consumed(size: int) -> None:
            if name in self._watches:
                self._step(Consumed(name, size))

        def set_arguments(wanted: bytes, version: int) -> None:
            if name in self._watches:
                self._step(ArgumentsChanged(name, wanted, version))

        def set_presence(value: bytes) -> None:
            if name in self._watches:
                self._step(PresenceChanged(name, value))

        watch = Watch(close, on_consumed, set_arguments, set_presence, refusals, self.check_use)
        if self._over is not None:
            watch.arrivals.end(self._over)
            return watch
        self._watches[name] = watch.arrivals
        weakref.finalize(watch, self._on_left, name).atexit = False
        self._step(WatchOpened(name, space, key, epoch, index, arguments, query, wait))
        self._note_use()
        return watch

    def _unwatch(self, name: int) -> None:
        if self._watches.pop(name, None) is not None:
            self._step(WatchClosed(name))

    def _on_left(self, name: int) -> None:
        """Cancel a watch that is no longer referenced. The garbage collector may call this from any thread at any time."""
        if name in self._watches and not self._own_loop.is_forked:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._unwatch, name)

    def _note_use(self) -> None:
        """A hook for subclasses, called after each operation or watch is issued."""

    @property
    def is_over(self) -> bool:
        """Whether this session has ended permanently."""
        return self._over is not None

    def channel(self) -> Http2Channel | None:
        """Return the gRPC channel of the open stream, for unary calls; None while there is no stream.

        Raises WrongLoop, ForkedProcess, Unauthenticated if all gateways have rejected this client, or Unavailable if the client
        is closed or has failed.
        """
        self.check_use()
        if self._over is not None:
            raise error_of(self._over)
        return None if self._line is None else self._line.channel

    def further_line(self) -> PooledConnection | None:
        """Acquire a connection to the current gateway for an additional long-lived stream; None while disconnected.

        The caller must release it with `lines.leave`. Raises the same errors as `channel`.
        """
        return None if self.channel() is None or self._line is None else self.lines.take(self._line.address)

    async def metadata(self) -> Metadata:
        """Return the gRPC metadata that identifies the caller. Raises Unavailable if no token is currently available."""
        return await self._credentials.metadata()

    def refused(self, metadata: Metadata, error: ClusterError) -> bool:
        """Record that a call with `metadata` failed with `error`. Returns whether a new token may help."""
        return self._credentials.refused(metadata, error)

    def _send_token(self, token: str) -> None:
        self._newer_token = token
        self._wanted.set()

    def _make_session(self) -> bytes:
        return new_identity(max(0, self.cluster_ms()), os.urandom(RANDOM_BYTES))

    @property
    def next_addresses(self) -> list[str]:
        """The configured addresses, starting with the next one to try."""
        return self._gateways.next_given

    def cluster_ms(self) -> int:
        """Return the estimated cluster time, in Unix milliseconds."""
        return round(self._began_ms + self._loop.time() * 1000)

    # the session

    def _submit_collected(self) -> None:
        if not self._writing and self._intents:
            intents = self._intents
            self._intents = []
            self._step(Submitted(intents))

    def _step(self, event: Event) -> Effects:
        if self._over is not None:
            return Effects()

        session = self._session
        effects = session.step(event, self._loop.time() * 1000)

        if effects.happened:
            futures = self._futures
            for happened in effects.happened:
                if isinstance(happened, Answered):
                    future = futures.pop(happened.ticket)
                    if not future.done():
                        future.set_result(happened.reply)
                elif isinstance(happened, Changed):
                    self._watches[happened.watch].put(happened.delta)
                elif isinstance(happened, ArgumentsRefused):
                    self._watches[happened.watch].refuse(happened.version, happened.failure)
                else:
                    self._watches.pop(happened.watch).end(happened.failure)

        if effects.frames:
            self._frames += effects.frames
            self._wanted.set()
        if effects.disconnect:
            if self._line is not None:
                self._line.failed = True
            self._leave(self.address)
        elif effects.doubt and self._line is not None:
            self._second.look(self._line)
        elif effects.elsewhere is not None:
            self._redirects.consider(effects.elsewhere, self.address)

        wake_at_ms = session.wake_at_ms
        if wake_at_ms is not None and wake_at_ms < self._timer_ms:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._loop.call_at(wake_at_ms / 1000, self._on_timer)
            self._timer_ms = wake_at_ms
        return effects

    def _leave(self, address: str) -> None:
        if self._call is not None and self.address == address:
            self._call.cancel()

    def _follow_redirect(self, address: str) -> None:
        """Leave the gateway at `address` to follow a redirect."""
        self._sent_on = True
        self._leave(address)

    def _is_silent(self, line: PooledConnection) -> bool:
        """Whether the session still uses this connection, and its gateway has not responded since it was probed."""
        if self._line is line:
            self._look_at_time()
        return self._line is line and self._session.liveness.is_doubted

    def _fail_over(self, address: str) -> None:
        """Switch from the current, unresponsive gateway to the one at `address`."""
        assert self._line is not None
        self._line.failed = True
        self._gateways.avoid(self.address, self._loop.time() * 1000)
        self._gateways.prefer(address)
        self._follow_redirect(self.address)

    def go_on_elsewhere(self, refusal: LeaderOutOfReach) -> None:
        """Switch gateways after a unary call reported that the current one cannot reach the leader."""
        self._redirects.consider(failure_of(refusal), self.address)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._timer_ms = math.inf

    def _on_timer(self) -> None:
        self._timer = None
        self._timer_ms = math.inf
        self._look_at_time()

    def _look_at_time(self) -> None:
        heard_ms = -1.0 if self._call is None else 1000 * stream_of(self._call).heard_s
        self._step(TimerFired(max(heard_ms, self._pulse.heard_ms)))

    # the stream

    async def _serve(self) -> None:
        """Keep a stream open. After a failure, try the next address; once all have failed, try a spare gateway or back off."""
        failures = 0
        spare = ""

        while self._is_needed():
            if not self._is_starting:
                self._permit = await self._openings.acquire()  # meanwhile, other sessions may find a working gateway

            address = spare or self._next_address(failures)
            self._opened_s = math.inf
            error = await self._serve_gateway(address)
            failures = 0 if self._is_stable else failures + 1

            is_final = self._credentials.is_final(error) or not (self._was_open or error.retryable)
            if is_final and failures >= self._refusals_max:
                if not self._tell_start(error):
                    self._end(failure_of(error))
                return

            self._last_error = error
            logger.info("the session's stream to %s ended: %s", address, error.message)
            rounds = failures // len(self._gateways)
            spare = await self._redirects.spare() if rounds and not spare else ""
            if rounds and not spare:
                backoff_ms = min(BACKOFF_MIN_MS << min(rounds - 1, 10), BACKOFF_MAX_MS) * (0.5 + self._random.random())
                await asyncio.sleep(backoff_ms / 1000)

    @property
    def _is_stable(self) -> bool:
        """Whether the stream has been open for so long that its end does not count as a failure."""
        return (self._loop.time() - self._opened_s) * 1000 >= STABLE_MS

    def _on_open(self) -> None:
        self._was_open = True
        self._tell_start(None)

    def _is_needed(self) -> bool:
        """Whether the session needs an open stream."""
        return True

    @property
    def _refusals_max(self) -> int:
        """The number of consecutive non-retryable rejections after which the session gives up."""
        return len(self._gateways)

    def _next_address(self, failures: int) -> str:
        """Choose the gateway for the next stream, preferring one whose connection this client's other sessions already use.

        After a failure there, or after a redirect, rotate through all addresses.
        """
        if not self._sent_on and failures % 2 == 0:
            shared = self._gateways.open_to(self.lines.with_capacity, "", self._loop.time() * 1000)
            if shared:
                return shared[0]
            if self.lines.serving:
                return self.lines.emptiest(self._gateways.next_given)
        self._sent_on = False
        return self._gateways.take()

    async def _call_over(self, line: PooledConnection, metadata: Metadata) -> SessionCall:
        """Start the session's stream on a connection."""
        return line.call(metadata)

    async def _serve_gateway(self, address: str) -> ClusterError:
        """Serve the session at one address for as long as possible. Returns the error that ended its last stream.

        A stream that a proxy cuts is replaced on the same connection, without disturbing the other calls on it.
        """
        line: PooledConnection | None = None
        try:
            while True:
                metadata = await self._credentials.metadata()
                line = line or self.lines.take(address)
                error = await self._stream(line, metadata)
                if not self._was_cut or self._opened_s == math.inf or line.failed or not self._is_needed():
                    return error
                if self._pacer is not None and not (self._pacer.has_progressed or self._is_stable):
                    line.failed = True
                    return error
                logger.info("the session's stream to %s was cut: %s", address, error.message)
                self._opened_s = math.inf
                self._permit = await self._openings.acquire()
        except Unavailable as unavailable:
            return unavailable
        finally:
            self._permit.release()
            for end in list(self.on_end):
                end()
            if line is not None:
                await self.lines.leave(line)

    async def _stream(self, line: PooledConnection, metadata: Metadata) -> ClusterError:
        """Open a stream and serve it until it ends. Returns the error that ended it."""
        address = line.address
        open_timeout_ms: float = self._open_timeout_ms
        if self._is_starting:
            open_timeout_ms /= min(len(self._gateways), FIRST_TRIED_MAX)

        call: SessionCall | None = None
        tasks: list[asyncio.Task[None]] = []
        try:
            hello = self._hello()
            self._dial = line.channel.progress
            async with timeout_without(self._dial, open_timeout_ms / 1000):
                call = await self._call_over(line, metadata)
                await call.write(hello)
                first = await call.read()
            self._permit.release()

            if first is None or not first.HasField("opened"):
                return Unavailable(f"{address} did not open the session")
            if self._is_other_cluster(address, first.opened.cluster_id):
                self._gateways.forget(address)
                return Unavailable(f"{address} belongs to another cluster")

            self._resumes = self._was_cut or stream_of(call).is_proxied
            if self._resumes and not hello.open.resumes:  # not by default, as it delays the disconnect of a client that exits
                hello.open.resumes = True
                await call.write(hello)

            self._begin_stream(line, call, first.opened, hello.open.session)
            runs = Runs.announced(first.opened.takes_runs, first.opened.takes_columns)
            tasks.append(asyncio.ensure_future(self._write(call, runs)))
            if isinstance(call, StreamCall):  # a shared stream monitors itself
                tasks.append(asyncio.ensure_future(monitor(call, partial(call.write_nowait, SESSION_PROBE))))
            await self._second.let_go()
            return await self._read(call, address)
        except TimeoutError:
            line.failed = True
            return Unavailable(self._dial.slow_lookup or f"{address} did not respond within {open_timeout_ms:.0f} ms")
        except RpcError as failed:
            if call is not None and self._call is call:
                why = error_of_rpc(failed)
                self._was_cut = stream_of(call).is_cut and not is_from_node(failed)
                if self._was_cut:
                    return why
            else:
                why = await why_failed(failed, line.channel, address, self._credentials)
            if isinstance(why, HandshakeFailed) or (isinstance(why, Unavailable) and why.applied is Applied.UNKNOWN):
                line.failed = True  # a transport failure; the rejection of one user would not affect the others
            self._credentials.refused(metadata, why)
            return self._stream_error(why)
        except ClusterError as why:  # one user's session ended, but the shared stream did not
            self._credentials.refused(metadata, why)
            return self._stream_error(why)
        finally:
            self._permit.release()
            try:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)
            finally:  # this task may be cancelled while it waits for the others
                if call is not None:
                    self._end_stream(call)

    def _hello(self) -> wire.SessionRequest:
        """Build the frame that opens the session."""
        hello = wire.SessionRequest()
        hello.open.session = self._session.session
        hello.open.client_name = CLIENT_NAME
        hello.open.takes_runs = True
        hello.open.takes_columns = True
        hello.open.resumes = self._resumes
        if self._near is not None:
            hello.open.near.space, hello.open.near.key = self._near
        return hello

    def _begin_stream(self, line: PooledConnection, call: SessionCall, opened: wire.Opened, session: bytes) -> None:
        """Start using a stream that the gateway has accepted for the session with this ID."""
        self._gateways.learn(opened.gateways)
        self._opened_s = self._loop.time()
        self._pulse = self._pulses.of(line.address, opened.gateways)

        self._line = line
        line.note_opened()
        self._call = call
        self.address = line.address
        self._frames = []
        if opened.time_ms:
            self._began_ms = opened.time_ms - self._opened_s * 1000

        limits = decode_limits(opened)
        self._pacer = pacer_for(call) if self._was_cut else None
        if self._was_cut:  # a gateway executes nothing from a frame that is cut short
            limits = replace(limits, frame_bytes_max=min(limits.frame_bytes_max, FIRST_ROUND_BYTES))
        self._was_cut = False
        self._step(Connected(limits, session))

        self._newer_token = ""
        self.renewal.begin(opened)
        self.identified.repeat(self.submit, opened.token_expires_ms)
        self._on_open()

    def _end_stream(self, call: SessionCall) -> None:
        """Clean up a stream, whether or not the gateway accepted it."""
        if self._call is call:
            self.renewal.stop()
            self._line = self._call = None
            self.address = ""
            self._step(Disconnected())
        call.cancel()

    def _is_other_cluster(self, address: str, cluster: str) -> bool:
        """Whether an address that the cluster advertised leads to a different cluster, as can happen when the client uses a
        tunnel.

        cluster: the cluster ID that the gateway at that address reported; empty if it knows none.
        """
        known = self.lines.cluster
        if self._gateways.is_given(address) or not known:
            self.lines.cluster = cluster or known
            return False
        return bool(cluster) and cluster != known

    def _stream_error(self, error: ClusterError) -> ClusterError:
        """Return the error to report for a failed stream.

        If the cluster reports that the local clock is ahead, correct for the skew and create a new session, so that the next
        attempt can succeed.
        """
        ahead_ms = error.details.get("ahead_ms", "")
        if not ahead_ms.isdecimal() or self._was_open:
            return error
        self._began_ms -= int(ahead_ms)
        self._session.renew_session()
        return Unavailable("the local clock is ahead of the cluster's; retrying with a corrected clock")

    async def _read(self, call: SessionCall, address: str) -> ClusterError:
        while (response := await call.read()) is not None:
            self._pulse.heard_ms = self._loop.time() * 1000
            queued = self._session.queued
            self._step(Received(decode_events(response)))
            if self._pacer is not None:
                self._pacer.note_received(completes=self._session.queued < queued)
            if response.HasField("opened"):
                self.renewal.begin(response.opened)
                self.identified.repeat(self.submit, response.opened.token_expires_ms)
            if self._near is not None and response.leader_gateway and self._is_stable:
                self._redirects.approach(response.leader_gateway, address)
            if response.HasField("goaway"):
                goaway = response.goaway
                if goaway.reason != BALANCING:
                    return Unavailable(f"{address} is closing the stream: {goaway.reason}")
                if self._line is not None and address in goaway.gateways:
                    self._line.failed = True  # behind a load balancer, only a new connection can reach another gateway
                self._redirects.go_on(goaway.gateways, address, "this gateway serves more clients than others")
        return Unavailable("the stream ended: OK")

    async def _write(self, call: SessionCall, runs: Runs) -> None:
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            self._writing = True
            try:
                while self._frames or self._intents or self._newer_token:
                    if self._newer_token:
                        token = self._newer_token
                        self._newer_token = ""
                        await call.write(wire.SessionRequest(token=token))
                    if self._intents:
                        intents = self._intents
                        self._intents = []
                        self._step(Submitted(intents))
                    frames = self._frames
                    self._frames = []
                    for frame in frames:
                        request = encode_frame(frame, runs)
                        if self._pacer is not None:
                            await self._pacer.admit(self._session, frame, request.ByteSize())
                        await call.write(request)
            finally:
                self._writing = False
                self._submit_collected()
