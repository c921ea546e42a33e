"""A generator of random `async def` functions, which it runs both as Python coroutines and as flows.

A flow is rebuilt from its stored variables at each await. As a script, this module prints sample outcomes for
test_python_versions.py.
"""

from __future__ import annotations

import ast
import copy
import random
import sys
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[3]))

from cluster.documents.sandbox.rewrite.flows import flows_in, lower

AWAITS_MAX = 300
"""A function that waits more often is taken for endless."""
ERRORS = (ValueError, KeyError, UnboundLocalError)


class Writer:
    """A generator of one random function, which uses the variables a, b, c and d, and loop variables."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.count = 0

    def source(self) -> str:
        body = ["a, b, c, d = 1, 2, 3, 4", *self.block(0), *self.block(0), *self.block(0)]
        body += ["self.log.append((a, b, c, d))", "return a"]
        return "\n".join(
            ["class Document:", "    async def flow(self, ctx, e, *, f=6):", *(f"        {line}" for line in body)]
        )

    def name(self) -> str:
        return self.random.choice("abcdef")

    def number(self) -> str:
        self.count += 1
        return str(self.count)

    def value(self) -> str:
        one, other, number = self.name(), self.name(), self.random.randrange(9)
        return self.random.choice(
            [
                one,
                str(number),
                f"{one} + {number}",
                f"{one} * 2 % 17",
                f"sum({one} for {one} in range({other} % 4))",
                f"sum([{one} + x for x in range({number})])",
                f"(lambda {one}: {one} + {other})({number})",
                f"({one} if {other} % 2 else ({one} := {number}))",
            ]
        )

    def test(self) -> str:
        one, other = self.name(), self.name()
        return self.random.choice([f"{one} % 2", f"{one} < {self.random.randrange(12)}", f"{one} == {other}", f"not {one}"])

    def wait(self) -> str:
        return f"await ctx.wait({self.number()}, {self.value()})"

    def block(self, depth: int, *, loop: bool = False, final: bool = False) -> list[str]:
        """final: of a `finally`, which neither waits nor leaves."""
        return [line for _ in range(self.random.randrange(1, 4)) for line in self.statement(depth, loop, final)]

    def inner(self, depth: int, *, loop: bool = False, final: bool = False) -> list[str]:
        return [f"    {line}" for line in self.block(depth + 1, loop=loop, final=final)]

    def statement(self, depth: int, loop: bool, final: bool) -> list[str]:
        kinds = ["assign", "assign", "note", "note", "define", "spread"]
        kinds += [] if final else ["wait", "wait", "wait_in_value", "wait_in_test", "wait_in_loop", "leave", "fail"]
        kinds += ["break", "continue"] if loop and not final else []
        kinds += ["if", "while", "for", "try", "match"] * 2 if depth < 3 else []
        return getattr(self, f"_{self.random.choice(kinds)}")(depth, loop, final)  # type: ignore[no-any-return]

    def _assign(self, *_: object) -> list[str]:
        name = self.name()
        return [self.random.choice([f"{name} = {self.value()}", f"{name} += {self.value()}", f"del {name}; {name} = 3"])]

    def _spread(self, *_: object) -> list[str]:
        return [f"{self.name()}, *x = {self.value()}, {self.value()}", f"self.log.append(x + [{self.name()}])"]

    def _note(self, *_: object) -> list[str]:
        return [f"self.log.append(({self.number()}, {self.name()}, {self.name()}))"]

    def _define(self, *_: object) -> list[str]:
        one, other = self.name(), self.name()
        return [
            f"def g({one}):",
            f"    {other} = {one} + {self.name() if one == other else one}",
            f"    return {other}",
            "a = g(d)",
        ]

    def _wait(self, *_: object) -> list[str]:
        return [self.random.choice([f"{self.name()} = {self.wait()}", self.wait(), f"self.last = {self.wait()}"])]

    def _wait_in_value(self, *_: object) -> list[str]:
        return [
            self.random.choice(
                [
                    f"{self.name()} = ({self.wait()}) + {self.value()}",
                    f"b = max({self.name()}, await ctx.wait(0, {self.name()}))",
                ]
            )
        ]

    def _wait_in_test(self, depth: int, loop: bool, final: bool) -> list[str]:
        return [f"if ({self.wait()}) % 2:", *self.inner(depth, loop=loop)]

    def _wait_in_loop(self, depth: int, loop: bool, final: bool) -> list[str]:
        return [f"while ({self.wait()}) % 3:", *self.inner(depth, loop=True)] if depth < 3 else [self.wait()]

    def _leave(self, *_: object) -> list[str]:
        return [f"if {self.test()}:", f"    return {self.value()}"]

    def _fail(self, *_: object) -> list[str]:
        return [f"if {self.test()}:", f"    raise {self.random.choice(['ValueError', 'KeyError'])}({self.value()})"]

    def _break(self, *_: object) -> list[str]:
        return [f"if {self.test()}:", "    break"]

    def _continue(self, *_: object) -> list[str]:
        return [f"if {self.test()}:", "    continue"]

    def _else(self, likely: float, depth: int, loop: bool, final: bool) -> list[str]:
        return ["else:", *self.inner(depth, loop=loop, final=final)] if self.random.random() < likely else []

    def _if(self, depth: int, loop: bool, final: bool) -> list[str]:
        return [f"if {self.test()}:", *self.inner(depth, loop=loop, final=final), *self._else(0.5, depth, loop, final)]

    def _while(self, depth: int, loop: bool, final: bool) -> list[str]:
        name = f"n{self.number()}"
        head = [f"{name} = 0", f"while {name} < {self.random.randrange(1, 4)}:", f"    {name} += 1"]
        return [*head, *self.inner(depth, loop=True, final=final), *self._else(0.3, depth, loop, final)]

    def _for(self, depth: int, loop: bool, final: bool) -> list[str]:
        target = self.random.choice([self.name(), f"i{self.number()}", "a, b"])
        items = self.random.choice([f"range({self.random.randrange(4)})", f"[{self.value()}, {self.value()}]"])
        items = f"enumerate({items})" if target == "a, b" else items
        return [f"for {target} in {items}:", *self.inner(depth, loop=True, final=final), *self._else(0.3, depth, loop, final)]

    def _match(self, depth: int, loop: bool, final: bool) -> list[str]:
        cases = [f"case (0, {self.name()}):", f"case (1, int() as {self.name()}) if {self.test()}:", "case _:"]
        lines = [f"match ({self.value()}) % 3, {self.value()}:"]
        for case in cases[: self.random.randrange(1, 4)]:
            lines += [f"    {case}", *(f"    {line}" for line in self.inner(depth, loop=loop, final=final))]
        return lines

    def _try(self, depth: int, loop: bool, final: bool) -> list[str]:
        lines = ["try:", *self.inner(depth, loop=loop, final=final)]
        kind = self.random.random()
        if kind < 0.8:
            named = self.random.choice(["", " as error"])
            lines += [f"except ValueError{named}:", *(["    self.log.append(str(error))"] if named else [])]
            lines += self.inner(depth, loop=loop, final=final)
            if self.random.random() < 0.3:
                lines += ["except KeyError:", *self.inner(depth, loop=loop, final=final)]
            lines += self._else(0.3, depth, loop, final)
        if kind >= 0.6:
            lines += ["finally:", *self.inner(depth, final=True)]
        return lines


class Awaited:
    """An awaitable that carries a number and a value."""

    def __init__(self, *said: int) -> None:
        self.said = said

    def __await__(self) -> Any:
        return (yield self.said)


class Context:
    """A fake `ctx` that also resolves each await, with a number or with an error that is raised there."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)

    def wait(self, *said: int) -> Awaited:
        return Awaited(*said)

    def answer(self, said: tuple[int, ...]) -> int | Exception:
        return ValueError(said[0]) if self.random.random() < 0.15 else (said[0] * 7 + said[1] * 3) % 11


def ended(error: Exception) -> tuple[str, str]:
    """How a function ends that raises this. Python's text for a variable that is not set differs from version to version."""
    return type(error).__name__, "" if isinstance(error, UnboundLocalError) else str(error)


def as_python(source: str, seed: int) -> list[object] | None:
    """Everything that the function does as a coroutine, and how it ends. None if it does not."""
    names: dict[str, Any] = {}
    exec(compile(source, "python", "exec"), names)
    document, ctx = names["Document"](), Context(seed)
    document.log = log = []
    coroutine = document.flow(ctx, 5)
    came: Any = None
    try:
        for _ in range(AWAITS_MAX):
            said = coroutine.throw(came) if isinstance(came, Exception) else coroutine.send(came)
            log.append(("waits", said))
            came = ctx.answer(said)
    except StopIteration as end:
        return [*log, ("returns", end.value)]
    except ERRORS as error:
        return [*log, ended(error)]
    coroutine.close()
    return None


@dataclass
class Running:
    """The state of a suspended flow.

    kept: copies of its variables.
    """

    suspended: bool = False
    number: int = 0
    kept: tuple[Any, ...] = ()
    said: tuple[int, ...] = ()
    came: Any = None
    steps: dict[str, tuple[int, tuple[str, ...]]] = field(default_factory=dict)


class Unset:
    """A placeholder for an unassigned variable."""


def as_flow(source: str, seed: int) -> list[object] | str | None:
    """The same as a flow, or why it was refused."""
    tree = ast.parse(source)
    refused = lower(tree, flows_in([tree]), {"Document"})
    if refused:
        return refused[0].reason
    running = Running()

    def steps(table: Any) -> Any:
        awaits, _annotations = table
        running.steps = {name: (number, kept) for number, name, _, _, _, kept in awaits}
        return lambda function: function

    def suspend(_: Running, step: str, variables: dict[str, Any]) -> None:
        running.number, names = running.steps[step]
        running.kept = tuple([copy.deepcopy(variables.get(name, Unset)) for name in names])
        assert not any(isinstance(value, Exception) for value in running.kept), "an exception waits"

    def begin(_: Running, awaited: Awaited) -> bool:
        running.said, running.suspended = awaited.said, True
        return True

    def received(_: Running) -> Any:
        if isinstance(running.came, Exception):
            raise running.came
        return running.came

    names: dict[str, Any] = {
        "@steps": steps,
        "@suspend": suspend,
        "@begin": begin,
        "@received": received,
        "@restored": lambda _: running.kept,
        "@unset": lambda value: value is Unset,
        "@locals": locals,
        "@rest": lambda items: list(items)[::-1],
        "@next": list.pop,
        "@handles": lambda function: function,
    }
    exec(compile(tree, "flow", "exec"), names)
    document, ctx = names["Document"](), Context(seed)
    document.log = log = []
    enter = getattr(document, "flow@")
    given: dict[str, Any] = {"e": 5, "f": 6}
    try:
        for _ in range(AWAITS_MAX + 1):
            running.suspended = False
            result = enter(ctx, running.number, running, **given)
            if not running.suspended:
                return [*log, ("returns", result)]
            given = {}
            log.append(("waits", running.said))
            running.came = ctx.answer(running.said)
    except ERRORS as error:
        return [*log, ended(error)]
    return None


def compare(first: int, count: int) -> Counter[str]:
    """Compare both for many seeds. Raises AssertionError for a seed whose flow does something else. Counts the others."""
    found: Counter[str] = Counter()
    for seed in range(first, first + count):
        source = Writer(seed).source()
        expected = as_python(source, seed)
        if expected is None:
            found["endless"] += 1
            continue
        happened = as_flow(source, seed)
        if isinstance(happened, str):
            found[f"refused: {happened}"] += 1
            continue
        assert happened == expected, f"seed {seed}\n{source}\n{expected}\n{happened}"
        found["equal"] += 1
        found["awaits"] += sum(isinstance(each, tuple) and each[0] == "waits" for each in expected)
    return found


if __name__ == "__main__":
    for number in range(50):
        print(number, as_flow(Writer(number).source(), number))
