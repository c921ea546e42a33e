"""The class that an author writes, its decorators, and what they declare."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from difflib import get_close_matches
from enum import Enum
from types import MappingProxyType
from typing import Any, Final, Generic, TypeVar, get_args, get_origin, overload

from cluster.chaos.actor import Actor
from cluster.documents.declaration.compatibility import names_in
from cluster.documents.declaration.document import Document
from cluster.ids import Principal, check_key
from cluster.workers.functions import Function, check

DocumentT = TypeVar("DocumentT", bound=Document)
RuleT = TypeVar("RuleT", bound=Callable[[Any, Actor], Awaitable[None]])
CheckT = TypeVar("CheckT", bound=Callable[..., None])
AnswerT = TypeVar("AnswerT", bound=Callable[..., Any])
MarkedT = TypeVar("MarkedT")

_MARK: Final = "_moot_chaos"
_MISSPELT: Final = 0.8
"""A name that is so similar to that of a setting, from 0 to 1, is taken for a mistake."""


class Silent(Exception):
    """Raised by a function with `@answers` that leaves a question without an answer, until its time is up."""


class Chaos(Generic[DocumentT]):
    """A chaos test of one document. There is a new object for each run, so `self` may keep what a check must remember.

    actors: who takes part, as principals. A name that is given twice is one user with two windows. The first one creates the
    document. key: its own name, where that matters. create: the parameters of its constructor. lasts: how much time passes for
    the document, so that its alarms ring. later: versions of the document that are deployed during the run, in this order.
    workers: functions with @worker that answer the document. beside: documents of other projects or languages that are
    deployed too, each in its space, in place of the class that the tested code has for it.
    """

    actors: Sequence[str] = ("ann@test", "bob@test", "cleo@test")
    key: str = ""
    create: Mapping[str, Any] = MappingProxyType({})
    lasts: timedelta = timedelta(0)
    later: Sequence[type[Document]] = ()
    beside: Sequence[type[Document]] = ()
    workers: Sequence[Function[..., Any]] = ()

    _moot_reached: Callable[[str], None] | None = None

    def reached(self, what: str) -> None:
        """Note that a run came to something that matters, in a rule or a check. `moot chaos sim` names what no run reached."""
        if self._moot_reached is not None:
            self._moot_reached(what)


class _Kind(Enum):
    RULE = "rule"
    INVARIANT = "invariant"
    SHOWN = "shown"
    EVENTUALLY = "eventually"
    ANSWERS = "answers"


@dataclass(frozen=True, slots=True)
class _Mark:
    kind: _Kind
    weight: float = 1
    principals: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Rule:
    """One thing that an actor may do. weight: how often it is tried first, compared with the others."""

    name: str
    function: Callable[[Any, Actor], Awaitable[None]]
    weight: float


@dataclass(frozen=True, slots=True)
class Worker:
    """A principal that the document asks. function: gives the answer to a request. takes_id: also takes the id of the ask."""

    principal: str
    function: Callable[..., Any]
    takes_id: bool


@dataclass(frozen=True, slots=True)
class Declaration:
    """Everything that a test class declares, in the order of its source. Checks take an object of the class first.

    functions, workers: who answers the document: functions with @worker, and those with `@answers`.
    """

    cls: type[Chaos[Any]]
    document: type[Document]
    actors: tuple[str, ...]
    key: str
    create: dict[str, Any]
    lasts_ms: float
    later: tuple[type[Document], ...]
    beside: tuple[type[Document], ...]
    rules: tuple[Rule, ...]
    functions: tuple[Function[..., Any], ...]
    workers: tuple[Worker, ...]
    invariants: tuple[Callable[..., None], ...]
    shown: tuple[Callable[..., None], ...]
    eventually: tuple[Callable[..., None], ...]

    @property
    def answering(self) -> list[str]:
        """Whom the test has answer what the document asks them, but for actors."""
        return sorted({each.principal for each in self.functions} | {each.principal for each in self.workers})


@overload
def rule(function: RuleT, /) -> RuleT: ...


@overload
def rule(*, weight: float) -> Callable[[RuleT], RuleT]: ...


def rule(function: Any = None, /, *, weight: float = 1) -> Any:
    """One thing that an actor may do: `async def rule(self, me)`. It ends at the first refusal."""
    if not weight > 0:
        raise ValueError(f"the weight of a rule is above 0, not {weight}")

    def decorate(decorated: RuleT) -> RuleT:
        _must_wait(decorated)
        return _marked(decorated, _Mark(_Kind.RULE, weight))

    return decorate if function is None else decorate(function)


def _must_wait(function: Callable[..., Any]) -> None:
    if not inspect.iscoroutinefunction(function):
        raise TypeError(f"@rule needs a coroutine: async def {function.__name__}(self, me)")


def invariant(check: CheckT) -> CheckT:
    """What holds for the whole state after every command: `def check(self, document)`."""
    return _marked(_plain(check, "invariant"), _Mark(_Kind.INVARIANT))


def shown(check: CheckT) -> CheckT:
    """What holds for every view that an actor receives: `def check(self, me, view)`."""
    return _marked(_plain(check, "shown"), _Mark(_Kind.SHOWN))


def eventually(check: CheckT) -> CheckT:
    """What comes to hold once nothing fails any more and all is quiet: `def check(self, document, run)`."""
    return _marked(_plain(check, "eventually"), _Mark(_Kind.EVENTUALLY))


def answers(principal: str) -> Callable[[AnswerT], AnswerT]:
    """A worker that the document asks: `def answer(self, request)` returns the answer, which may come late or twice. It raises
    `moot.workers.Final` if there will be none, and `Silent` to say nothing. A third parameter gets the id of the ask. Several
    of these answer for several.
    """

    def decorate(function: AnswerT) -> AnswerT:
        others: tuple[str, ...] = getattr(function, _MARK, _Mark(_Kind.ANSWERS)).principals
        mark = _Mark(_Kind.ANSWERS, principals=(str(Principal.parse(principal)), *others))
        return _marked(_plain(function, "answers"), mark)

    return decorate


def _plain(function: MarkedT, decorator: str) -> MarkedT:
    if inspect.iscoroutinefunction(function):
        raise TypeError(f"@{decorator} takes an ordinary function: it does not wait")
    return function


def _marked(function: MarkedT, mark: _Mark) -> MarkedT:
    before: _Mark | None = getattr(function, _MARK, None)
    if before is not None and before.kind is not mark.kind:
        raise TypeError(f"a function is @{before.kind.value} or @{mark.kind.value}, not both")
    setattr(function, _MARK, mark)
    return function


def read_declaration(cls: type[Chaos[Any]]) -> Declaration:
    """What a test class declares. Raises TypeError if something is missing or means nothing, InvalidName for an actor that
    is no principal, or a key that no document can have.
    """
    if not (isinstance(cls, type) and issubclass(cls, Chaos)):
        raise TypeError(f"{cls!r} is no chaos test: derive a class from Chaos[YourDocument]")
    document = _document_of(cls)
    if document is None:
        raise TypeError(f"{cls.__name__} does not say which document it tests: class {cls.__name__}(Chaos[YourDocument])")
    found = {name: getattr(cls, name) for base in reversed(cls.__mro__) for name in vars(base)}
    marked = [(name, function, mark) for name, function in found.items() if (mark := getattr(function, _MARK, None))]

    def of(kind: _Kind) -> tuple[Any, ...]:
        return tuple(function for _, function, mark in marked if mark.kind is kind)

    rules = tuple(Rule(name, function, mark.weight) for name, function, mark in marked if mark.kind is _Kind.RULE)
    if not rules:
        raise TypeError(f"{cls.__name__} has no @rule, so nobody would do anything")
    if isinstance(cls.actors, str) or not cls.actors:
        raise TypeError(f'{cls.__name__}.actors is a list of principals, such as ("ann@test", "bob@test")')
    actors = tuple(str(Principal.parse(str(who))) for who in cls.actors)
    if cls.key:
        check_key(cls.key)
    if unused := _unused(cls, found):
        known = ", ".join(name for name in Chaos.__annotations__ if not name.startswith("_"))
        raise TypeError(f"{cls.__name__}.{unused} means nothing, and no rule or check reads it. A test has {known}")
    workers = tuple(_workers(marked))
    return Declaration(
        cls=cls,
        document=document,
        actors=actors,
        key=cls.key,
        create=dict(cls.create),
        lasts_ms=cls.lasts / timedelta(milliseconds=1),
        later=tuple(cls.later),
        beside=_beside(cls, document),
        rules=rules,
        functions=_functions(cls, workers),
        workers=workers,
        invariants=of(_Kind.INVARIANT),
        shown=of(_Kind.SHOWN),
        eventually=of(_Kind.EVENTUALLY),
    )


def _beside(cls: type[Chaos[Any]], document: type[Document]) -> tuple[type[Document], ...]:
    """The other documents of a test. Raises TypeError unless each is one, with a space of its own."""
    others = cls.beside
    if not isinstance(others, tuple | list) or not all(isinstance(one, type) and issubclass(one, Document) for one in others):
        raise TypeError(f'{cls.__name__}.beside is a list of document classes, such as (load("people"),)')
    if len({one._moot_space for one in (document, *others)}) <= len(others):
        raise TypeError(f"{cls.__name__}.beside: two of its documents are in the same space")
    return tuple(others)


def _workers(marked: Sequence[tuple[str, Any, _Mark]]) -> Iterator[Worker]:
    for _, function, mark in marked:
        if mark.kind is _Kind.ANSWERS:
            takes_id = len(inspect.signature(function).parameters) > 2
            yield from (Worker(principal, function, takes_id) for principal in mark.principals)


def _functions(cls: type[Chaos[Any]], workers: Sequence[Worker]) -> tuple[Function[..., Any], ...]:
    """The functions with @worker of a test. Raises TypeError if one is none, or if the test also answers for its principal."""
    functions = tuple(cls.workers)
    for function in functions:
        if not isinstance(function, Function):
            raise TypeError(f"{cls.__name__}.workers are functions with @worker, not {function!r}")
        if any(worker.principal == function.principal for worker in workers):
            raise TypeError(f"{function.name} answers for {function.principal}, and so does @answers: leave one out")
    check(functions)
    return functions


def _unused(cls: type[Chaos[Any]], members: Mapping[str, Any]) -> str:
    """A value of a test class that looks like a misspelt one of Moot, and that no function reads. Empty if there is none. Other
    values may serve the body of the class, as in `create = {"minutes": minutes}`.
    """
    functions = [member for member in members.values() if inspect.isfunction(member)]
    settings = [name for name in Chaos.__annotations__ if not name.startswith("_")]
    known = names_in(functions, cls) | set(settings)
    values = [
        name for name, member in members.items() if not (name.startswith("_") or callable(member) or hasattr(member, "__get__"))
    ]
    return next((name for name in values if name not in known and get_close_matches(name, settings, 1, _MISSPELT)), "")


def _document_of(cls: type) -> type[Document] | None:
    """The document in `Chaos[...]` of a class or of the nearest base that names one."""
    for base in cls.__mro__:
        for named in vars(base).get("__orig_bases__", ()):
            arguments = get_args(named)
            if get_origin(named) is not Generic and arguments and isinstance(arguments[0], type):
                found: type[Document] = arguments[0]
                return found if issubclass(found, Document) else None
    return None
