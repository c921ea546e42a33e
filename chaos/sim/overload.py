"""A phase that offers a leader three times its capacity. Some seeds run it after convergence.

Only the handlers of this workload take simulated time, during which the node is blocked as in a long step. Its responses are
sent before it blocks, so a command does not wait for its own entry here. Most users send occasional messages, one greedy user
alone sends the leader's full capacity, and one light user sends cheap messages.

The leader must stay busy, bound every request's latency, and never run a command that it has rejected. After a pause, many
users send cheap messages, none of which may be rejected. Finally, the leader stops applying while single messages arrive,
as on a node with many busy shards. It must stop proposing them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

import msgspec

from chaos.checkers.violation import Violation
from chaos.sim.clients import UnaryCall
from chaos.sim.gateway import Stream, UnaryStream
from cluster.errors import DocumentExists, Overloaded
from cluster.foundation.session.client_events import Frame
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.raft.config import RaftConfig
from cluster.shard.proposals import batcher, proposer

if TYPE_CHECKING:
    from chaos.sim.world import World
    from cluster.shard.model.entries import LogCommand
    from cluster.shard.replica import ShardReplica

OVERLOADED: Final = 0.1
"""Share of seeds with this phase."""
SPACE: Final = "work"
DEAR_SPACE: Final = "dear"
"""A second space with the same code, for `chaos.sim.expensive_workload`. In a shared space, new users would inherit its cost
estimates.
"""
KEY: Final = "all"
WORK_MS: Final = 25.0
CHEAP_MS: Final = 0.05
"""The execution times of an expensive message's loop, and of a message without one."""
STEPS: Final = 25_000
"""The length of that loop. Each iteration is metered as two steps.

A leader divides an entry's time among its senders by their steps, plus `MESSAGE_STEPS` for each message. The two times must be
in the same proportion, as on a real node, or the light user would pay for the loops of others.
"""
DEAR_STEPS: Final = 1_000
"""The length of the loop in `DEAR_SPACE`. Fairness is not checked there, so a shorter loop saves real time."""
CROWD: Final = 20
LASTS_MS: Final = 4_000.0
EVERY_MS: Final = 100.0
"""The interval between the light user's messages."""
SMALL_WAITS_MS: Final = 400.0
"""The light user's maximum latency: a few time slices of work at each node on the path."""
LEARNS_MS: Final = 1_000.0
"""The time that a fully busy leader needs to learn the cost of these commands, by running one or two of each user."""
ALL_WAIT_MS: Final = 4_500.0
"""The maximum latency for all users: twice the allowed queueing time, plus network delays."""
WORKS: Final = 0.6
"""The minimum utilization of the leader. The rest of the time goes to network delays and work on other nodes."""
LOGGED_MS: Final = 2 * WORK_MS
"""The work that admission control lets into the log at a time. Across regions, the leader then waits a round trip for more."""
WAIT_ROUND_TRIPS: Final = 5
"""What regions add to a latency: the hop to the leader, the commits of the work ahead, and the command's own."""
PAUSE_MS: Final = 3_000.0
AFTERWARDS: Final = 300
"""The number of users that send cheap messages after the pause."""
STALL_MS: Final = 150
TRICKLE_MS: Final = 5
"""How long the leader applies nothing, and the interval between messages during that time."""
UNAPPLIED_MAX: Final = proposer.UNAPPLIED_MAX
ENTRIES_AT_ONCE: Final = batcher.ENTRIES_AT_ONCE
"""The bounds in a real node, which neither a seed nor a mutant changes."""


class Overload:
    """A load generator that overloads a leader and checks its admission control, fairness and latency."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._source = world.streams.named("overload")
        self._streams: dict[str, Stream] = {}
        self._sent_ms: dict[int, float] = {}
        self._asked: dict[int, tuple[str, int]] = {}
        """The sender and the cost in steps of each message."""
        self._waited_ms: dict[int, float] = {}
        self._refused: set[int] = set()
        self._ran: set[int] = set()
        self._small: set[int] = set()
        self._goes_on = False
        self._moved = False
        """Whether leadership was rebalanced during the phase.

        A new leader gets the whole backlog without any cost estimates.
        """

    def costs_ms(self, command: LogCommand) -> float:
        """The simulated execution time of a command that a replica is about to run.

        During this phase only its own commands take time, because a greedy client may still retry writes that have timed out.
        """
        if command.kind != Kind.SEND or command.space != (SPACE if self._goes_on else DEAR_SPACE):
            return 0.0
        asked: dict[str, int] = msgspec.json.decode(command.payload)
        if command.space == DEAR_SPACE:
            return CHEAP_MS + WORK_MS * asked["steps"] / DEAR_STEPS
        self._ran.add(asked["number"])
        return CHEAP_MS + WORK_MS * asked["steps"] / STEPS

    def come(self) -> None:
        """Run the phase: the overload, the burst of cheap messages, and the stalled apply. Raises Violation."""
        world = self._world
        self._create()
        nodes = list(world.running())
        for node in nodes:
            node.entry_cost_ms = 0.0
        self._goes_on = True
        began_ms = world.now_ms
        world.marks["leaders_overloaded"] += 1
        capacity = LASTS_MS / WORK_MS
        for number in range(int(2 * capacity)):
            self._later(began_ms + number * WORK_MS / 2, f"crowd{number % CROWD}@sim", STEPS)
        for number in range(int(capacity)):
            self._later(began_ms + number * WORK_MS, "greedy@sim", STEPS)
        for number in range(int(LASTS_MS / EVERY_MS)):
            self._small.add(self._later(began_ms + number * EVERY_MS, "small@sim", 0))
        with self._pipelined():
            world.run_until(began_ms + LASTS_MS)
        worked = len(self._ran - self._small) * WORK_MS / LASTS_MS
        self._answered()
        world.marks["overloads_refused"] += len(self._refused)
        if not self._moved:
            self._check_shares(worked, began_ms)
        world.run_until(world.now_ms + PAUSE_MS)
        before = len(self._refused)
        for number in range(AFTERWARDS):
            self._later(world.now_ms, f"late{number}@sim", 0)
        self._answered()
        if len(self._refused) > before:
            raise Violation(
                "overload",
                f"{len(self._refused) - before} of {AFTERWARDS} cheap commands were rejected after the overload ended",
            )
        self._stall_apply()
        if self._refused & self._ran:
            raise Violation("overload", "a command ran although the leader rejected it as overloaded")
        self._goes_on = False
        for stream in self._streams.values():
            stream.close()
        for node in nodes:
            node.entry_cost_ms = world.scenario.limits.entry_cost_ms

    @contextmanager
    def _pipelined(self) -> Iterator[None]:
        """Lift the tiny limits that disable pipelining: one unapplied entry, one entry in an append, and one in a step.

        Under the first two, a leader and its followers would take turns, however well admission control works. Under the third,
        entries of one command would limit the light user to one message per round trip.
        """
        with ExitStack() as patches:
            patches.enter_context(patch.object(proposer, "UNAPPLIED_MAX", max(2, proposer.UNAPPLIED_MAX)))
            patches.enter_context(patch.object(batcher, "ENTRIES_AT_ONCE", ENTRIES_AT_ONCE))
            for node in self._world.running():
                for replica in node.core.replicas.values():
                    state = replica.raft._state
                    config = replace(state.config, append_bytes_max=RaftConfig().append_bytes_max)
                    patches.enter_context(patch.object(state, "config", config))
            yield

    def _stall_apply(self) -> None:
        """Check that a leader proposes no messages while its apply lags, and responds to all of them afterwards."""
        world = self._world
        for node in list(world.running()):
            replica = node.core.replicas.get(node.core.routing.shard_of(SPACE, KEY))
            if replica is not None and replica.serves:
                for after_ms in range(0, STALL_MS, TRICKLE_MS):
                    self._later(world.now_ms + after_ms, "small@sim", 0)
                with patch.object(node.core, "_apply_waiting", lambda now_ms: None):
                    self._check_backlog(replica, world.now_ms + STALL_MS)
                self._answered()

    def _check_backlog(self, leader: ShardReplica, ends_ms: float) -> None:
        def proposed() -> int:
            entries = leader.proposer.proposals._waiting
            return sum(command.space == SPACE for entry in entries for command in entry.commands)

        self._world.run_until(ends_ms, lambda: leader.raft.commit_index - leader.applied >= UNAPPLIED_MAX, 1.0)
        before = proposed()
        self._world.run_until(ends_ms)
        if (more := proposed() - before) > 0:
            raise Violation("overload", f"a leader with {UNAPPLIED_MAX} unapplied entries proposed {more} more messages")

    def _check_shares(self, worked: float, began_ms: float) -> None:
        """Check utilization and latency. worked: the leader's utilization."""
        round_trip_ms = self._world.scenario.round_trip_ms
        busy = LOGGED_MS / (LOGGED_MS + round_trip_ms)
        if worked < WORKS * busy:
            raise Violation("overload", f"an overloaded leader was busy for {100 * worked:.0f} % of the time")

        # Until one of its commands has run, nothing tells the light user from the greedy one.
        answered_ms = {number: self._sent_ms[number] + self._waited_ms[number] for number in self._small}
        known_ms = answered_ms[min(self._small)]
        if any(answered_ms[number] >= known_ms for number in self._refused & self._small):
            raise Violation("overload", "a client with little load was rejected because of the load of other clients")

        # Round trips prolong the learning, and with it the wait of the commands that were admitted on a wrong estimate.
        learnt_ms = began_ms + LEARNS_MS / busy
        for number, waited_ms in self._waited_ms.items():
            if self._sent_ms[number] < learnt_ms:
                most_ms = ALL_WAIT_MS + LEARNS_MS / busy - LEARNS_MS
            elif number in self._small:
                most_ms = SMALL_WAITS_MS
            else:
                most_ms = ALL_WAIT_MS
            most_ms += WAIT_ROUND_TRIPS * round_trip_ms
            if waited_ms > most_ms:
                raise Violation("overload", f"a command waited {waited_ms:.0f} ms, but the limit is {most_ms:.0f} ms")

    def _create(self) -> None:
        replies: list[Reply] = []
        operation = Operation(0, Kind.CREATE.value, SPACE, KEY, "greedy@sim", "", b"{}", self._source.randbytes(16))
        UnaryCall(self._world, self._source, operation, replies.append).start()
        self._world.run_until(self._world.now_ms + ALL_WAIT_MS, lambda: bool(replies), 1.0)
        if not replies or (replies[0].failure is not None and replies[0].failure.reason != DocumentExists.reason):
            raise Violation("overload", f"{SPACE}/{KEY} could not be created: {replies}")

    def _later(self, at_ms: float, who: str, steps: int) -> int:
        """Schedule a message for `at_ms`. Returns its number."""
        number = len(self._sent_ms) + 1
        self._sent_ms[number], self._asked[number] = at_ms, (who, steps)
        self._world.after(at_ms - self._world.now_ms, "call", self._send, number, who, steps)
        return number

    def _send(self, number: int, who: str, steps: int) -> None:
        stream = self._streams.get(who)
        if stream is None:
            node = self._source.choice(list(self._world.running()))
            stream = UnaryStream(self._world, node, who, self._source, self._on_events, partial(self._lost, who))
            self._streams[who] = stream
        payload = msgspec.json.encode({"number": number, "steps": steps})
        stream.send(Frame(b"", [Operation(number, Kind.SEND.value, SPACE, KEY, who, "work", payload)], []))

    def _lost(self, who: str, stream: Stream) -> None:
        raise Violation("overload", f"the stream of {who} ended without a fault")

    def _on_events(self, stream: Stream, events: list[Reply | Delta]) -> None:
        for reply in events:
            assert isinstance(reply, Reply)
            failure = reply.failure
            if failure is not None and failure.reason != Overloaded.reason:
                if not failure.retryable:
                    raise Violation("overload", f"an overloaded leader returned the unexpected error {failure}")
                self._moved = True
                if failure.applied == "no":
                    self._world.after(failure.retry_after_ms, "call", self._send, reply.id, *self._asked[reply.id])
                    continue
            self._waited_ms[reply.id] = self._world.now_ms - self._sent_ms[reply.id]
            if failure is not None and failure.reason == Overloaded.reason:
                self._refused.add(reply.id)

    def _answered(self) -> None:
        """Wait for all responses."""
        world = self._world
        if not world.run_until(world.now_ms + 4 * ALL_WAIT_MS, lambda: len(self._waited_ms) == len(self._sent_ms), 10.0):
            raise Violation("overload", f"{len(self._sent_ms) - len(self._waited_ms)} commands got no response")
