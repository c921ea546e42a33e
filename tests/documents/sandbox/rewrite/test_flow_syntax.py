"""Tests for the flow compiler: segment names, the variables saved at each await, and rejected syntax."""

from __future__ import annotations

import ast
import textwrap

import pytest

from cluster.documents.sandbox.rewrite.flow_syntax import FlowSyntax, Step
from cluster.documents.sandbox.rewrite.flow_variables import find_kept
from cluster.documents.sandbox.rewrite.flows import flows_in, lower, records_in


def steps(body: str) -> dict[str, Step]:
    """The steps of a flow with this body, by their names. It takes `who`."""
    function = ast.parse("async def flow(self, ctx, who):\n" + textwrap.indent(textwrap.dedent(body), "    ")).body[0]
    refused: list[str] = []
    syntax = FlowSyntax(function, {"charge"}, lambda _, reason, __: refused.append(reason))
    syntax.rewrite(function.body)
    find_kept(syntax.body, ["who"], frozenset(), lambda _, reason, __: refused.append(reason))
    assert not refused, refused
    return {step.name: step for step in syntax.steps}


def findings(source: str) -> list[tuple[int, str, str]]:
    tree = ast.parse(textwrap.dedent(source))
    return [(each.line, each.reason, each.replacement) for each in lower(tree, flows_in([tree]), {"Shop"}, records_in([tree]))]


def refusal(body: str, *, head: str = "async def flow(self, ctx):") -> tuple[int, str]:
    """The line in the body, and the text, of the only finding."""
    text = textwrap.indent(textwrap.dedent(body).strip("\n"), " " * 8)
    ((line, reason, replacement),) = findings(f"class Shop(Document):\n    {head}\n{text}\n")
    return line - 2, f"{reason}; {replacement}"


def test_steps_are_named_after_their_target_their_call_or_the_authors_label() -> None:
    found = steps("""
        receipt = await ctx.ask(who, 1, str)
        self.rule = await ctx.ask(who, 2, str)
        place, result = await ctx.first([])
        await ctx.sleep(1)
        await self.charge(ctx, 5)
        await ctx.sleep(2)
        await ctx.sleep(3, step="paid")
        if (await ctx.ask(who, 3, str)).present:
            pass
    """)
    assert [*found] == ["receipt", "rule", "place_result", "sleep", "charge", "sleep-2", "paid", "ask"]
    assert [name for name, step in found.items() if step.named] == ["paid"]


def test_a_name_that_the_author_gives_is_never_given_to_another_step() -> None:
    found = steps("""
        await ctx.sleep(1)
        await ctx.sleep(9)
        await ctx.sleep(2, step="sleep-2")
    """)
    assert {name: step.text for name, step in found.items()} == {
        "sleep": "ctx.sleep(1)",
        "sleep-3": "ctx.sleep(9)",
        "sleep-2": "ctx.sleep(2)",
    }


@pytest.mark.parametrize(
    ("body", "kept"),
    [
        ("a = 1; b = 2; await ctx.sleep(1); a = 3; return a + b", ["b"]),
        ("a = 1; await ctx.sleep(1); b = [a for a in who]; return a", ["a", "who"]),
        ("await ctx.sleep(1); return [who for who in range(3)]", []),
        ("a = 1; await ctx.sleep(1); b = who and (a := 2); return a", ["a", "who"]),
        ("match who:\n    case (a, b):\n        await ctx.sleep(1)\n        return b", ["b"]),
        ("for a in who:\n    b = a\n    await ctx.sleep(1)\n    self.log(b)", ["b", "for a"]),
        ("while who:\n    await ctx.sleep(1)\n    a = who\n    who = self.next(a)", ["who"]),
        ("a = 1\ntry:\n    await ctx.sleep(1)\nexcept LookupError:\n    return a", ["a"]),
        ("a = 1\ntry:\n    await ctx.sleep(1)\nfinally:\n    self.log(a)", ["a"]),
        ("await ctx.sleep(1)\nf = lambda x: x + who\nreturn f(1)", ["who"]),
    ],
)
def test_variables_that_are_read_later_are_saved(body: str, kept: list[str]) -> None:
    assert [*steps(body)["sleep"].kept] == kept


def test_nested_loops_are_analysed_in_linear_time() -> None:
    """Looking at each body twice for each loop around it would take 2**40 rounds."""
    lines = [f"{' ' * depth}while who:" for depth in range(40)]
    (step,) = steps("\n".join([*lines, f"{' ' * 40}await ctx.sleep(1)"])).values()
    assert step.kept == ("who",)


LATER = "answer = await ..."


@pytest.mark.parametrize(
    ("body", "line", "text"),
    [
        (
            "await ctx.ask(BOB, 1)",
            1,
            "the answer has no type; pass the type after the request: `ctx.ask(who, request, str, ...)`",
        ),
        (
            "x = len(self.jobs) + await ctx.ask(BOB, 1, int)",
            1,
            "the await must be the only one in this statement, and must be evaluated first; "
            f"move the await to a separate statement: `{LATER}`",
        ),
        (
            "x = [await ctx.ask(BOB, n, int) for n in range(3)]",
            1,
            "the await must be the only one in this statement, and must be evaluated first; "
            f"move the await to a separate statement: `{LATER}`",
        ),
        (
            "self.total += await ctx.ask(BOB, 1, int)",
            1,
            f"another part of this statement is evaluated before the await; move the await to a separate statement: `{LATER}`",
        ),
        (
            "try:\n    pass\nfinally:\n    await ctx.sleep(1)",
            4,
            "await is not allowed in a finally block, which must finish within its command; await after the try statement",
        ),
        (
            "with suppress(KeyError):\n    await ctx.sleep(1)",
            1,
            "await is not allowed inside this with statement; await before it, and keep the result",
        ),
        (
            "try:\n    pass\nexcept KeyError:\n    await ctx.sleep(1)\n    raise",
            3,
            "an except block that awaits cannot re-raise the caught exception; raise a new exception",
        ),
        ("ctx.sleep(1)", 1, "this call is never awaited; write `await ctx.sleep(...)`"),
        ("if x:\n    self.flow(ctx)", 2, "this call is never awaited; write `await self.flow(...)`"),
        ("ctx.ask(BOB, 1, int)", 1, "this call is never awaited; write `await ctx.ask(...)`"),
        (
            "f = lambda x: x\nawait ctx.sleep(1)\nf(1)",
            2,
            "f cannot be kept across an await, because it is a function; create it again after the await",
        ),
        (
            "def f():\n    pass\nawait ctx.sleep(1)\nf()",
            3,
            "f cannot be kept across an await, because it is a function; create it again after the await",
        ),
        (
            "import math\nawait ctx.sleep(1)\nmath.floor(1)",
            2,
            "math cannot be kept across an await, because it is imported in the flow; import it at the top of the module",
        ),
        (
            "from moot import Cancelled\ntry:\n    await ctx.sleep(1)\nexcept Cancelled:\n    pass",
            3,
            "Cancelled cannot be kept across an await, because it is imported in the flow; import it at the top of the module",
        ),
        (
            "f = (x for x in self.jobs)\nawait ctx.sleep(1)\nlist(f)",
            2,
            "f cannot be kept across an await, because it is a generator; keep a list",
        ),
        (
            "try:\n    pass\nexcept KeyError as error:\n    await ctx.sleep(1)\n    print(error)",
            4,
            "error cannot be kept across an await, because it is an exception; keep its message or its attributes",
        ),
        (
            "a = ctx.ask(BOB, 1, int)\nawait ctx.sleep(1)\nawait a",
            2,
            "a cannot be kept across an await, because it is a pending ask, pause or message; await it first, "
            "await several with ctx.all, or start a concurrent flow",
        ),
        ("await ctx.sleep(1)\nyield 1", 0, "flow is a flow, so it cannot use yield; return a list"),
        ("await ctx.sleep(1, step='a b')", 1, "invalid step name 'a b'; use letters, digits, _ and -"),
        ("await ctx.sleep(1, step=x)", 1, 'the name of a step must be a constant; use a string literal: `step="paid"`'),
        ("await ctx.sleep(1, step='a')\nawait ctx.sleep(1, step='a')", 2, "two steps are named a; give them different names"),
        (
            "await super().flow(ctx)",
            1,
            "the base class's flow flow would resume as this class's flow; rename one of them",
        ),
    ],
)
def test_unsupported_flow_syntax_is_rejected_with_a_fix(body: str, line: int, text: str) -> None:
    assert refusal(body) == (line, text)


def test_handlers_cannot_await_and_flows_are_methods_that_take_ctx() -> None:
    found = findings("""
        class Shop(Document):
            @on.message
            async def checkout(self, ctx: Command) -> None:
                await ctx.sleep(1)

            @on.message
            def buy(self, ctx: Command) -> None:
                self.checkout(ctx)

            async def alone(self) -> None:
                pass

        class Job(Record):
            async def run(self, ctx: Command) -> None:
                pass

        async def helper(ctx: Command) -> None:
            pass
    """)
    method = ("only the methods of a document can be async", "make it a method of the class")
    assert [(reason, replacement) for _, reason, replacement in found] == [
        (
            "checkout is a flow, so it cannot be a handler or have a decorator",
            "start it in a handler: `ctx.start(self.checkout, ...)`",
        ),
        ("checkout is a flow, which does nothing until it is started", "write `ctx.start(self.checkout, ...)`"),
        ("a flow must take (self, ctx: Command, ...)", "add the parameter"),
        method,
        method,
    ]


def test_list_elements_cannot_cross_an_await_unless_they_are_values() -> None:
    found = findings("""
        class Job(Record):
            name: str

        class Shop(Document):
            jobs: list[Job]
            names: list[str]

            async def first(self, ctx: Command) -> None:
                job, name = self.jobs[0], self.names[0]
                last = self.jobs[-1]
                await ctx.sleep(1)
                self.done(last, name)

            async def every(self, ctx: Command) -> None:
                for name in self.names:
                    await ctx.sleep(1)
                for job in self.jobs:
                    await ctx.sleep(2)
    """)
    assert found == [
        (12, "last cannot be kept across an await, because it is an element of a list", "keep its index, or use a Table"),
        (
            19,
            "the rest of `for job` cannot be kept across an await, because it is elements of a list",
            "iterate over their indexes, or use a Table",
        ),
    ]
