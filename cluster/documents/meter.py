"""The budget of the running command: steps and call depth.

There is one meter for the process, because documents run one command at a time in one thread. `begin` arms it and `end`
disarms it; work outside of the two is not counted. The instrumentation inserts statements into the author's code that lower
`METER.steps_left`. Functions whose cost follows their input call `charge` before they do the work. A step is about one
statement, one call or one element of a display.

Invariant: once a limit is reached, every later step raises again until `end`. A handler that catches the exception cannot
go on, and its command is rolled back. The numbers follow from the author's source and the values alone, never from the
interpreter, the clock or the machine.

The meter does not measure time and memory. They are bounded, because one step pays for at most `ITEMS_PER_STEP` copied items.
Where a price is wrong, the node's guard interrupts the code (`cluster.documents.runaways`).
"""

from __future__ import annotations

import decimal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, NoReturn

from cluster.ids import let_principals_equal_text

ITEMS_PER_STEP: Final = 8
"""Characters or elements that are copied for one step."""

CHECKED_PER_STEP: Final = 512
"""Characters or bytes that are checked for one step."""

VISITED_PER_STEP: Final = 4
"""Elements that a loop in Moot's own code goes through for one step."""

PRINTED_CHARACTERS_MAX: Final = 16 * 1024
"""Characters that one command may `print` to the document's log."""

FIXED_DECIMALS: Final = decimal.Context(prec=34, rounding=decimal.ROUND_HALF_EVEN, Emin=-6143, Emax=6144, capitals=1, clamp=0)
"""The context of all decimal arithmetic in documents: precision and range of decimal128, rounding half to even."""

SEMANTICS: Final = 4
"""The newest rules of author code. Code keeps those that it was deployed with, so that every replay comes to the same results:
they are the format of its bundle. Where results were wrong under older rules, the sandbox looks at `METER.semantics`.
"""

_NEVER_AGAIN: Final = -(1 << 62)
_UNMETERED: Final = 1 << 62


class Exhausted(BaseException):
    """A limit was reached. Not an Exception, so that `except Exception` in author code does not catch it.

    limit: steps, depth, state, answer, request, read, events, alarms, asks, connections, links, outbox, flows or variables.
    inside: the function of a module that was running. Modules leave no frames.
    """

    def __init__(self, limit: str) -> None:
        super().__init__(limit)
        self.limit = limit
        self.inside = ""


class Fault(BaseException):
    """An error that is no result of the author's code (memory, interpreter recursion). It becomes ApplyHalted."""


class Stored(NamedTuple):
    """A list or dictionary of the author that was stored. then: its content at that time. kept: what the state has of it."""

    value: Any
    then: Any
    kept: Any


@dataclass(slots=True, eq=False)
class Series:
    """Runs that the guard limits together, such as those of a policy for all rows of a table.

    steps: of the runs that have ended. cpu_ms: their time, as the guard has sampled it.
    """

    steps: int = 0
    cpu_ms: float = 0.0


@dataclass(slots=True, eq=False, repr=False)
class Meter:
    """The counters of the running command.

    steps_left, calls_left: fall with the work; below zero the budget is used up.
    semantics: the rules of the code that runs (see `SEMANTICS`).
    limit: the limit that was reached, or empty.
    refusal: the first refusal that was raised, under rules before 2. It counts even if the handler catches it.
    fault: the first fault that was seen. It halts apply even if the handler catches it.
    printed: the lines that the command printed. on_print: told of each, also those of views, while an author develops.
    stored: the author's lists and dictionaries that were copied into the state or a record, by their ids.
    sends: whether values are taken to be sent. Their author may change them afterwards, for the next time.
    kept: what `cached_property` and `functools.cache` keep: by the id of an object or function, and the name or arguments. Each
    with that object, so that the id stays its own.
    loads: whether the modules of a bundle are being loaded.
    uploads: whether the values that are read may name uploaded files (`cluster.documents.state.blob`).
    emitted: the events that the command emitted (see handlers/events.py).
    decimals_fixed: whether the fixed decimal context is in force anyway (see `FixedDecimals`).
    run: numbers the commands and reads, so that the guard can tell a long one from many short ones.
    series: the one to which the running code belongs, if any.
    patience: multiplies the limits of the guard for the code that runs next; 0 turns the guard off.
    """

    steps_left: int = _UNMETERED
    calls_left: int = _UNMETERED
    steps_allowed: int = _UNMETERED
    semantics: int = SEMANTICS
    _outer_semantics: int = SEMANTICS
    limit: str = ""
    steps_used: int = 0
    _outer_decimals: decimal.Context = field(default_factory=decimal.getcontext)
    decimals_fixed: bool = False
    loads: bool = False
    uploads: bool = False
    refusal: Exception | None = None
    fault: BaseException | None = None
    printed: list[str] = field(default_factory=list)
    printable_left: int = 0
    on_print: Callable[[str], None] | None = None
    emitted: list[Any] = field(default_factory=list)
    stored: dict[int, Stored] = field(default_factory=dict)
    sends: bool = False
    kept: dict[tuple[int, Any], tuple[Any, Any]] = field(default_factory=dict)
    run: int = 0
    series: Series | None = None
    patience: float = 1.0

    @property
    def runs(self) -> bool:
        """Whether a command or a read is running."""
        return self.steps_allowed != _UNMETERED

    @property
    def is_uncounted(self) -> bool:
        """Whether the running code is inside `uncounted`."""
        return self.steps_left > _UNMETERED // 2

    @property
    def steps_charged(self) -> int:
        """The steps that the running command or read has used so far."""
        return self.steps_used if self.limit else self.steps_allowed - self.steps_left

    def begin(self, steps: int, depth: int, semantics: int = SEMANTICS) -> None:
        """Arm for one command or one read, and use the fixed decimal context."""
        if not self.decimals_fixed:
            self._outer_decimals = decimal.getcontext()
            decimal.setcontext(FIXED_DECIMALS)
        self.steps_left = self.steps_allowed = steps
        self.calls_left = depth
        self.run += 1
        self._outer_semantics = self.semantics
        self.semantics = semantics
        self.limit = ""
        self.refusal = None
        self.fault = None
        self.printable_left = PRINTED_CHARACTERS_MAX
        if self.printed:
            self.printed = []
        if self.stored:
            self.stored = {}
        if self.kept:
            self.kept = {}

    def end(self) -> int:
        """Disarm and return the steps used. A second call has no effect."""
        if self.steps_allowed == _UNMETERED:
            return 0
        if not self.decimals_fixed:
            decimal.setcontext(self._outer_decimals)
        self.semantics = self._outer_semantics
        used = self.steps_used if self.limit else self.steps_allowed - self.steps_left
        self.steps_allowed = self.steps_left = self.calls_left = _UNMETERED
        self.limit = ""
        return used

    def grant(self, steps: int) -> None:
        """Allow more steps, for work whose amount follows from the state and not from the command."""
        self.steps_allowed += steps
        self.steps_left += steps

    def interrupt(self, fault: Fault) -> NoReturn:
        """End the command or read with a fault. Every later step raises as well, so that no `finally` block goes on."""
        self.fault = self.fault or fault
        if not self.limit:
            self.limit, self.steps_used = "steps", self.steps_charged
        self.steps_left = _NEVER_AGAIN
        raise fault

    def exhausted(self) -> NoReturn:
        """Raise for the counter that is below zero, and keep raising from now on."""
        self.exhaust("depth" if self.calls_left < 0 <= self.steps_left else "steps")

    def exhaust(self, limit: str) -> NoReturn:
        """End the command because of `limit`. Every later step raises as well."""
        if not self.limit:
            self.limit = limit
            self.steps_used = self.steps_allowed if limit == "steps" else self.steps_allowed - max(self.steps_left, 0)
        self.steps_left = _NEVER_AGAIN
        raise Exhausted(self.limit)


METER: Final = Meter()
let_principals_equal_text(lambda: METER.semantics >= 2)


class FixedDecimals:
    """Uses the fixed decimal context for many commands. Changing it for each one costs more than some handlers."""

    __slots__ = ("_outside",)

    def __enter__(self) -> None:
        self._outside = decimal.getcontext()
        decimal.setcontext(FIXED_DECIMALS)
        METER.decimals_fixed = True

    def __exit__(self, *error: object) -> None:
        METER.decimals_fixed = False
        decimal.setcontext(self._outside)


@contextmanager
def uncounted() -> Iterator[None]:
    """Do something that a process does once, and so not in every replay: it costs no steps."""
    steps_left, METER.steps_left = METER.steps_left, _UNMETERED
    try:
        yield
    finally:
        METER.steps_left = steps_left


def charge(steps: int) -> None:
    """Pay `steps` before doing work of that cost. Raises Exhausted."""
    METER.steps_left = steps_left = METER.steps_left - steps
    if steps_left < 0:
        METER.exhausted()


def charge_items(count: int) -> None:
    """Pay for copying `count` characters or elements. Raises Exhausted."""
    METER.steps_left = steps_left = METER.steps_left - (count // ITEMS_PER_STEP)
    if steps_left < 0:
        METER.exhausted()


def charge_copied(count: int) -> None:
    """Pay for copying `count` values into or out of the state. Code of format 1 does so for nothing. Raises Exhausted."""
    if METER.semantics >= 2:
        charge_items(count)


def charge_checked(size: int) -> None:
    """Pay for checking or comparing a text of this size. Code before format 3 does so for nothing. Raises Exhausted."""
    if size >= CHECKED_PER_STEP and METER.semantics >= 3:
        charge(size // CHECKED_PER_STEP)


def charge_visited(count: int) -> None:
    """Pay for going through `count` elements. Code before format 4 does so for nothing. Raises Exhausted."""
    if count >= VISITED_PER_STEP and METER.semantics >= 4:
        charge(count // VISITED_PER_STEP)


def check_affordable(steps: int) -> None:
    """Raise Exhausted now if the budget lacks steps that will be charged after some work. Code before format 4 goes on."""
    if steps > METER.steps_left and METER.semantics >= 4:
        charge(steps)


def check_loading(what: str) -> None:
    """Raise TypeError in a command or read: `what` changes a class or function, which all documents of a node share."""
    if METER.semantics >= 4 and METER.runs and not METER.loads:
        raise TypeError(f"{what} changes what all documents share: use it at the top level of a module")


def enter_call() -> None:
    """Count a call of author code that is made by our code, where the instrumentation cannot see it."""
    METER.calls_left = calls_left = METER.calls_left - 1
    if calls_left < 0:
        METER.exhausted()


def leave_call() -> None:
    """End what `enter_call` began."""
    METER.calls_left += 1


def check_newer(semantics: int = 2) -> None:
    """Raise AttributeError for code of an older format. It does not have what was added later: older nodes would fail there."""
    if METER.semantics < semantics:
        raise AttributeError("this is newer than the code")
