"""Runs each command on instances of one document that have different pasts, and checks that no difference shows.

The leader stays in memory, serves views, and first attempts most messages with too few steps. The follower is loaded from a
checkpoint before every command. A third instance replays the log at the end. Each of the leader's commands interrupts a
sliced dump.
"""

from __future__ import annotations

import random
import re
import sys
from types import FrameType
from typing import Any, Final, NamedTuple

import msgspec

from chaos.checkers.violation import Violation
from chaos.programs.schema import SECRET
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.meter import ALLOWANCE_PER_STEP
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation, Limits, Projection
from cluster.documents.state import apply_patch
from cluster.documents.state.sliced_dump import SlicedDump
from cluster.ids import DocumentId, Principal

DOCUMENT: Final = DocumentId("subject", "one")
SENDER: Final = Principal("ann", "acme")
VIEWERS: Final = (SENDER, Principal("bob", "acme"))
START_MS: Final = 1_700_000_000_000
READ_STEPS_MAX: Final = 100_000
"""Viewers leave after this many steps, because a view that exhausts its budget would take most of the time."""
ADDRESS: Final = re.compile(r" at 0x[0-9a-f]{6}")


class Result(NamedTuple):
    """Everything that a command produces. Replicas must agree on all of it except `error`, the report for operators."""

    code: Code
    printed: str
    answer: bytes
    events: list[bytes]
    state: bytes
    writes: bytes
    size: int
    steps: int
    error: str


def execute(instance: DocumentInstance, invocation: Invocation) -> tuple[Result, Any]:
    """Apply a command as a shard does. Also returns its changes."""
    if invocation.channel.startswith("-"):
        instance.expect(invocation.channel, invocation.payload, invocation.sender, invocation.now_ms)
        outcome = instance.fire(invocation)
    else:
        outcome = instance.run(invocation)
    output = "".join(instance.printed), outcome.answer, [bytes(event.body) for event in outcome.emitted or ()]
    stored = instance.dump(), outcome.writes, instance.size_bytes()
    return Result(outcome.code, *output, *stored, outcome.steps, outcome.error), outcome.changes


def require_equal(checker: str, what: str, one: object, other: object) -> None:
    """Raise Violation, with the text around the first difference, unless two values have the same text."""
    first, second = repr(one), repr(other)
    if first != second:
        at = next((at for at, pair in enumerate(zip(first, second, strict=False)) if pair[0] != pair[1]), 0)
        around = slice(max(at - 150, 0), at + 150)
        raise Violation(checker, f"{what}\n  {first[around]}\n  {second[around]}")


class _Watch:
    """A viewer of the leader, with the view that it has built from patches."""

    def __init__(self, leader: DocumentInstance, who: Principal) -> None:
        self.who = who
        self.projection: Projection = leader.projection(who)
        self.view = msgspec.json.decode(self.projection.full())
        self.unsent: list[Any] = []


class Replicas:
    """The instances of one document.

    successor: a later version of the program with the same behavior, to which copies of the document are upgraded.
    """

    def __init__(self, program: DocumentProgram, successor: DocumentProgram | None, chance: random.Random) -> None:
        self.leader = program.new(DOCUMENT)
        self.now_ms = START_MS
        self._program = program
        self._successor = successor
        self._chance = chance
        self._log: list[tuple[Invocation, Result]] = []
        self._watches: list[_Watch] = []
        self._steps_read = 0

    def reloaded(self) -> DocumentInstance:
        """A new instance with the current state."""
        return self._program.load(DOCUMENT, self._log[-1][1].state) if self._log else self._program.new(DOCUMENT)

    def apply(self, channel: str, payload: bytes) -> Result:
        """Run a command everywhere. Raises Violation."""
        invocation = Invocation(channel, payload, SENDER, self.now_ms, self._chance.randbytes(32), len(self._log) + 1)
        before, is_message = self.leader.dump(), channel[:1].isalpha()
        if self._log:
            require_equal("views", "a read changed the state", before, self._log[-1][1].state)
        expected, _ = execute(self.reloaded(), invocation)
        if is_message and expected.code is not Code.OK:
            require_equal("rollback", f"{channel} failed, but had an effect", (expected.state, expected.events), (before, []))
        interrupts = is_message and expected.code is not Code.BUDGET and expected.steps > 2
        budgets = [self._chance.randrange(1, expected.steps - 1) for _ in range(self._chance.randrange(3) if interrupts else 0)]
        sliced = SlicedDump(self.leader.tree, slice_bytes=8192)
        while not sliced.advance():
            pass
        result, changes = self._run_on_leader(invocation, budgets, before)
        require_equal("slices", f"a dump that {channel} interrupted differs", b"".join(sliced.finish()), result.state)
        _require_same("reload", channel, result, expected)
        _check_output(channel, self._program.answers.redact(channel, payload, result.code, result.answer), *result.events)
        if ADDRESS.search(result.printed):
            raise Violation("output", f"{channel} printed a memory address: {result.printed[:500]}")
        if self._log and self._successor is not None:
            self._check_upgrade(self._successor, before, invocation, result)
        self._log.append((invocation, result))
        self._check_views(changes)
        if not self._watches and result.code is Code.OK:
            self._watches = [_Watch(self.leader, who) for who in VIEWERS]
        return result

    def replay(self) -> None:
        """Replay the log on a new instance, which sees whatever the others have left in the program's modules."""
        instance = self._program.new(DOCUMENT)
        for invocation, result in self._log:
            _require_same("replay", invocation.channel, execute(instance, invocation)[0], result)

    def errors_in_last(self, commands: int) -> list[str]:
        """Repeat the last commands, and list their exceptions. A handler that catches one cannot read its message."""
        errors: dict[str, None] = {}

        def trace(frame: FrameType, event: str, argument: Any) -> Any:
            if event == "exception" and not issubclass(argument[0], StopIteration | GeneratorExit):
                errors[f"{argument[0].__name__}{[each for each in argument[1].args if isinstance(each, str)]}"] = None
            return trace

        instance, outer = self._program.load(DOCUMENT, self._log[-commands - 1][1].state), sys.gettrace()
        sys.settrace(trace)
        try:
            for invocation, _ in self._log[-commands:]:
                execute(instance, invocation)
        finally:
            sys.settrace(outer)
        return list(errors)

    def _run_on_leader(self, invocation: Invocation, budgets: list[int], before: bytes) -> tuple[Result, Any]:
        """Attempt a command with each of these budgets, and then with the usual one, until it succeeds."""
        for steps in budgets:
            result, changes = execute(self.leader, msgspec.structs.replace(invocation, limits=Limits(steps_max=steps)))
            what = f"{invocation.channel} with only {steps} steps"
            if result.code is Code.OK:
                if not steps < result.steps <= (1 + ALLOWANCE_PER_STEP) * steps:  # only the allowance makes up the difference
                    raise Violation("budget", f"{what} succeeded in {result.steps}")
                return result, changes
            require_equal("rollback", f"{what} changed the state", result.state, before)
        return execute(self.leader, invocation)

    def _check_upgrade(self, successor: DocumentProgram, state: bytes, invocation: Invocation, expected: Result) -> None:
        upgrade = msgspec.structs.replace(invocation, channel=UPGRADE_CHANNEL, payload=b"{}")
        instance, outcome = successor.upgrade(DOCUMENT, state, self._program, upgrade)
        if instance is None:
            raise Violation("upgrade", outcome.error)
        result, _ = execute(instance, invocation)
        if Code.BUDGET not in (result.code, expected.code):
            what = f"{invocation.channel} differs after an upgrade\n{result.error}"
            require_equal("upgrade", what, (result[:4], _fields(instance)), (expected[:4], _fields(self.leader)))

    def _check_views(self, changes: Any) -> None:
        self._steps_read += self.leader.steps_read()
        for watch in self._watches if self._steps_read < READ_STEPS_MAX else ():
            watch.unsent += [] if changes is None else [changes]
            if not watch.unsent or self._chance.random() < 0.4:  # the next patch will span several commands
                continue
            follower = self.reloaded()
            patch, fresh = watch.projection.advance(watch.unsent), follower.view(watch.who)
            self._steps_read += follower.steps_read()
            _check_output("a view", patch, fresh)
            watch.view, watch.unsent = apply_patch(watch.view, msgspec.json.decode(patch)), []
            what = f"the patched view of {watch.who} differs from a fresh one"
            require_equal("views", what, _members(watch.view), _members(msgspec.json.decode(fresh)))


def _members(view: dict[str, Any]) -> list[tuple[str, Any]]:
    """The members of a view, whose own order is unspecified."""
    return sorted((view | {"-errors": sorted(view.get("-errors", ()))}).items())


def _fields(instance: DocumentInstance) -> list[Any]:
    return [value for name, value in instance.state().items() if not name.startswith("-")]


def _require_same(checker: str, channel: str, result: Result, expected: Result) -> None:
    if result[:-1] != expected[:-1]:
        for name, one, other in zip(Result._fields, result, expected, strict=True):
            require_equal(checker, f"{channel} differs in its {name}\n{result.error}\n{expected.error}", one, other)


def _check_output(origin: str, *bodies: bytes) -> None:
    """Check that what clients receive is JSON, without private fields or memory addresses."""
    for body in bodies:
        msgspec.json.decode(body)
        if SECRET in (text := body.decode()) or ADDRESS.search(text):
            raise Violation("output", f"{origin} discloses a private field or a memory address: {text[:500]}")
