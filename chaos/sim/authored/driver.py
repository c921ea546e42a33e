"""Connects an author's chaos test to the events of a simulated run.

The generic checkers observe its documents too. They test Moot itself, so they ignore errors and refusals from the author's
code.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.authored.checks import check, made
from chaos.authored.code import CREATED_MS, Creation, Version, creations_of, not_created, version_of
from chaos.authored.coverage import ChaosCoverage
from chaos.authored.payloads import encoded
from chaos.authored.progress import OnProgress, ProgressTracker
from chaos.authored.report import view_line
from chaos.authored.steps import QUIET_MS, Step
from chaos.authored.subject import subject_of
from chaos.authored.timer_queue import TimerQueue
from chaos.authored.workers import OnReply, Workers
from chaos.checkers.history import Call as Operated
from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.sim.authored.actors import ActorDriver
from chaos.sim.authored.documents import Documents
from chaos.sim.authored.plan import AuthoredPlan
from chaos.sim.authored.story import Story
from chaos.sim.authored.time_skips import TICK_MS, TimeSkips
from chaos.sim.buggify import late_alarms
from chaos.sim.clients import UnaryCall, asker_gone
from cluster.chaos.actor import Call, Run
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.ids import DocumentId, NodeId, ShardId
from cluster.shard.model.entries import LogCommand
from cluster.shard.storage.engine import Batch
from cluster.simulate.document import raised_by

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

LATE: Final = 0.5
"""Share of runs in which leaders fire alarms late. Otherwise alarms would nearly always precede messages."""
LOOK_MS: Final = 100.0


class AuthoredTestDriver(Observer):
    """The driver of an author's test, whether its subject is one document or all of them.

    story: the events since the safety phase began.
    found: the states or the view that failed a check.
    taken: the steps that were not skipped. The others have had no effect on the run.
    on_progress: set it before the warm-up.
    """

    def __init__(self, world: World, plan: AuthoredPlan) -> None:
        super().__init__(world)
        self.story = Story(plan.declaration.actors)
        self.found = ""
        self.taken: list[Step] = []
        self.on_progress: OnProgress | None = None
        self._plan = plan
        self._coverage = ChaosCoverage()
        self._is_created = False
        """Whether `create` has made the test, its subject and its workers."""
        self._seats: list[ActorDriver] = []
        self._calls: list[Call] = []
        self._late = False
        """Whether all leaders fire alarms late."""
        self._deploying = 0
        self._matched_rows = -1
        """The number of history rows when the effects of the calls were last determined."""

    # -- the phases of a run -----------------------------------------------------------------------------------------

    def create(self) -> None:
        """Make the test object and create the documents, at the end of the warm-up. Raises Violation if either fails."""
        declaration = self._plan.declaration
        self._subject = subject_of(made(declaration), declaration, self._plan.document, self._coverage)
        self._workers = self._hire_workers()
        self._documents = Documents(self.world, self._subject, self._workers, self._check_states)
        self._is_created = True

        source = self.world.streams.named("authored/create")
        for creation in creations_of(declaration, self._plan.document):
            self._create(creation, source)
        if self._subject.watched is not None and declaration.create is None:
            self._await_creation(self._subject.watched)

    def _create(self, creation: Creation, source: Random) -> None:
        world = self.world
        kind = Kind.SEND if creation.channel else Kind.CREATE
        who = self._plan.declaration.actors[0]
        operation = Operation(0, kind, *creation.document, who, creation.channel, encoded(creation.arguments))
        operation.session = source.randbytes(16)

        replies: list[Reply] = []
        UnaryCall(world, source, operation, replies.append).start()
        world.run_until(world.now_ms + CREATED_MS, lambda: bool(replies), 1.0)
        assert replies, "nothing fails yet"
        if replies[0].failure is not None:
            raise creation.violation(raised_by(replies[0].failure, version_of(creation.cls).refusals))

    def _await_creation(self, document: DocumentId) -> None:
        """Run until another document has created the one under test. Raises Violation."""

        def exists() -> bool:
            live = self._documents.newest(document)
            return live is not None and live.alive

        if not self.world.run_until(self.world.now_ms + CREATED_MS, exists, TICK_MS):
            raise not_created(document)

    def begin(self) -> None:
        world = self.world
        plan = self._plan
        self._late = world.scenario.sites and world.streams.named("authored/late").random() < LATE
        self._progress = ProgressTracker(self.on_progress, len(plan.steps), plan.declaration.lasts_ms)
        self._time = TimeSkips(world, plan.declaration, self._documents, self._workers, self._progress)
        for number in range(len(world.clients)):
            self._seats.append(ActorDriver(world, number, self._subject, self._documents, self._sent, self._ended))
        self._check_states()

        for step in plan.steps:
            world.after(step.at_ms, "call", self._take, step)
        for at_ms, version in zip(plan.later_ms, plan.versions[plan.document.space][1:], strict=True):
            self._deploying += 1
            world.after(at_ms, "call", self._deploy, version)
        self._time.tick()
        self._follow_up()

    def heal(self) -> None:
        """Stop delaying alarms, because all faults have ended."""
        self._late = False

    def unfinished(self) -> list[str]:
        found = [f"{seat.actor.who} waits for a response" for seat in self._seats if seat.busy]
        found += self._time.unfinished()
        if self._deploying:
            found.append(f"{self._deploying} deployments are in flight")
        return found

    def settle(self) -> None:
        """Wait for the test's final checks, once faults have ended and all calls are complete. Raises Violation."""
        world = self.world
        run = Run([seat.actor for seat in self._seats], self._calls)
        quiet_ms = QUIET_MS / min(1.0, *world.scenario.limits.drift)  # nodes wait by their own clocks
        if not world.run_until(world.now_ms + quiet_ms, partial(self._passes_at_end, run), LOOK_MS):
            self._examine(self._subject.check_end, run)

    def _match(self) -> None:
        if self._documents.rows != self._matched_rows:
            self._matched_rows = self._documents.rows
            self._subject.match(self._calls, self._documents.effects_of)

    def _passes_at_end(self, run: Run) -> bool:
        self._match()
        if self._subject.watched is not None:  # the copy that was observed last may have been evicted
            self._subject.observe(self._documents.newest(self._subject.watched))
        return next(self._subject.broken_at_end(run), None) is None

    def end(self) -> None:
        """Stop the workers, and add the test's coverage to the marks of the run."""
        if self._is_created:
            self._workers.end()
            self._match()  # a run that has failed early has covered messages too
        self.world.marks.update(self._coverage.marks)

    # -- the test's own events ---------------------------------------------------------------------------------------

    def _take(self, step: Step) -> None:
        self._progress.note_step()
        seat = self._seats[step.actor]
        if not seat.busy:
            self.taken.append(step)
            seat.take(step)

    def _sent(self, call: Call) -> None:
        self._calls.append(call)
        self.story.note_call(self.world.now_ms - self.world.began_ms, call)

    def _ended(self, call: Call) -> None:
        self._coverage.ended(call)
        self.world.note("call", call.who, str(call))

    def _follow_up(self) -> None:
        self._documents.follow_up()
        self.world.after(LOOK_MS, "call", self._follow_up)

    def _deploy(self, version: Version) -> None:
        payload = {"space": self._plan.document.space, "bundle": base64.b64encode(version.bundle).decode()}
        self.world.operate("deploy", Kind.SEND, msgspec.json.encode(payload), self._deployed)

    def _deployed(self, reply: Reply) -> None:
        self._deploying -= 1
        if reply.failure is not None:
            raise Violation("deploy", reply.failure.message)
        self.world.note("actor", "a later version", "is deployed")

    def _check_states(self) -> None:
        """Check the newest states. The checks of a `World` may rely on all of `given`."""
        if self._seats or self._subject.watched is not None:
            self._examine(self._subject.check)

    def _examine(self, checks: Callable[..., None], *given: Any) -> None:
        try:
            checks(*given)
        except Violation:
            self.found = self._subject.describe()
            raise

    def _hire_workers(self) -> Workers:
        world = self.world
        ahead_ms = world.true_wall_ms - world.now_ms - world.passed_ms  # the wall clock has only whole milliseconds
        timetable: TimerQueue = TimerQueue(
            lambda: ahead_ms + world.now_ms + world.passed_ms, lambda delay_ms: world.after(delay_ms, "call", timetable.run)
        )
        note = partial(world.note, "actor")
        return Workers(self._subject.test, self._plan.declaration, timetable, self._submit, note, world.scenario.seed)

    def _submit(self, document: DocumentId, who: str, payload: bytes, key: bytes, on_reply: OnReply) -> None:
        """See `chaos.authored.workers.Submit`."""
        operation = Operation(0, Kind.ANSWER, *document, who, payload=payload, session=key)

        def answered(reply: Reply) -> None:
            on_reply(None if reply.failure is None else error_of(reply.failure))

        UnaryCall(self.world, self.world.streams.named(f"authored/{key.hex()}"), operation, answered).start()

    # -- observer events ---------------------------------------------------------------------------------------------

    def noted(self, kind: str, who: str, what: str) -> None:
        """Pass a note of the simulator on to the story."""
        if self._seats:
            self.story.note(self.world.now_ms - self.world.began_ms, kind, who, what)

    def replica_ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if self._is_created and command.space in self._plan.spaces:
            line = self._documents.before_command(node, node.core.replicas[ShardId(shard)], command)
            if line:
                self.world.note("actor", *line.split(" ", 1))

    def applied(self, node: SimulatedNode) -> None:
        if self._late:
            for replica in node.core.replicas.values():
                if late_alarms(node, replica, self.world.streams.named("authored/late")):
                    node.core.replica_changed(replica, node.clock_ms)
        if self._is_created:
            self._documents.observe()

    def stopped(self, node: SimulatedNode) -> None:
        if self._is_created:
            self._documents.node_stopped(node)

    def wrote(self, node: NodeId, batch: Batch) -> None:
        if self._is_created:
            self._documents.wrote(batch)

    def answered(self, call: Operated) -> None:
        if self._subject.covers(DocumentId(*call.name)):
            assert call.reply is not None, "it has been answered"
            seat = self._seat_of(call.client)
            # A unary call may complete after a restart, when the client process that made it no longer exists.
            seat.answered(call.reply if call.client == seat.client else asker_gone())

    def changed(self, client: str, watch: int, delta: Delta) -> None:
        """Run the test's view checks on a client's new view."""
        if self.world.watches.name_of(client, watch) == self._subject.watched:
            seat = self._seat_of(client)
            view = self.world.watches.view_of(client, watch)
            try:
                check(self._subject.test, self._plan.declaration.shown, seat.actor, view)
            except Violation:
                self.found = view_line(seat.actor.who, view)
                raise
            seat.entered()

    def ended(self, client: str, watch: int, failure: Failure) -> None:
        self._seat_of(client).entered()

    def _seat_of(self, client: str) -> ActorDriver:
        return self._seats[int(client.partition(".")[0].removeprefix("c"))]
