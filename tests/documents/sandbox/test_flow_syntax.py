"""The compiler of flows: names of steps, what is kept at each, and what is refused."""

from __future__ import annotations

import ast
import textwrap

import pytest

from cluster.documents.sandbox.flow_syntax import FlowSyntax, Step
from cluster.documents.sandbox.flow_variables import find_kept
from cluster.documents.sandbox.flows import flows_in, lower, records_in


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


def test_steps_are_named_by_what_they_set_or_call_or_what_the_author_says() -> None:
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
def test_what_is_read_later_is_kept(body: str, kept: list[str]) -> None:
    assert [*steps(body)["sleep"].kept] == kept


def test_nested_loops_are_analysed_in_time_that_follows_their_number() -> None:
    """Looking at each body twice for each loop around it would take 2**40 rounds."""
    lines = [f"{' ' * depth}while who:" for depth in range(40)]
    (step,) = steps("\n".join([*lines, f"{' ' * 40}await ctx.sleep(1)"])).values()
    assert step.kept == ("who",)


LATER = "answer = await ..."


@pytest.mark.parametrize(
    ("body", "line", "text"),
    [
        ("await ctx.ask(BOB, 1)", 1, "the answer has no type; name it behind the request: `ctx.ask(who, request, str, ...)`"),
        (
            "x = len(self.jobs) + await ctx.ask(BOB, 1, int)",
            1,
            f"something else in this statement runs before or beside what it waits for; give it a line of its own: `{LATER}`",
        ),
        (
            "x = [await ctx.ask(BOB, n, int) for n in range(3)]",
            1,
            f"something else in this statement runs before or beside what it waits for; give it a line of its own: `{LATER}`",
        ),
        (
            "self.total += await ctx.ask(BOB, 1, int)",
            1,
            f"something else in this statement runs before what it waits for; give it a line of its own: `{LATER}`",
        ),
        (
            "try:\n    pass\nfinally:\n    await ctx.sleep(1)",
            4,
            "a finally block ends with its command, and cannot wait; await behind the try statement",
        ),
        (
            "with suppress(KeyError):\n    await ctx.sleep(1)",
            1,
            "nothing can wait inside of this with statement; await before it, and keep the result",
        ),
        (
            "try:\n    pass\nexcept KeyError:\n    await ctx.sleep(1)\n    raise",
            3,
            "this handler waits, and forgets what it has caught; raise another exception",
        ),
        ("ctx.sleep(1)", 1, "nobody waits for this; write `await ctx.sleep(...)`"),
        ("if x:\n    self.flow(ctx)", 2, "nobody waits for this; write `await self.flow(...)`"),
        ("ctx.ask(BOB, 1, int)", 1, "nobody waits for this; write `await ctx.ask(...)`"),
        (
            "f = lambda x: x\nawait ctx.sleep(1)\nf(1)",
            2,
            "f cannot wait, because it is a function; make it again behind the await",
        ),
        (
            "def f():\n    pass\nawait ctx.sleep(1)\nf()",
            3,
            "f cannot wait, because it is a function; make it again behind the await",
        ),
        (
            "import math\nawait ctx.sleep(1)\nmath.floor(1)",
            2,
            "math cannot wait, because it is imported in the flow; import it at the top of the module",
        ),
        (
            "from moot import Cancelled\ntry:\n    await ctx.sleep(1)\nexcept Cancelled:\n    pass",
            3,
            "Cancelled cannot wait, because it is imported in the flow; import it at the top of the module",
        ),
        ("f = (x for x in self.jobs)\nawait ctx.sleep(1)\nlist(f)", 2, "f cannot wait, because it is a generator; keep a list"),
        (
            "try:\n    pass\nexcept KeyError as error:\n    await ctx.sleep(1)\n    print(error)",
            4,
            "error cannot wait, because it is an exception; keep its text, or what it carries",
        ),
        (
            "a = ctx.ask(BOB, 1, int)\nawait ctx.sleep(1)\nawait a",
            2,
            "a cannot wait, because it is an open question, pause or message; wait for it first, for several with ctx.all, "
            "or use a flow beside it",
        ),
        ("await ctx.sleep(1)\nyield 1", 0, "flow waits, and gives items one by one; return a list"),
        ("await ctx.sleep(1, step='a b')", 1, "'a b' is no name for a step; use letters, digits, _ and -"),
        ("await ctx.sleep(1, step=x)", 1, 'the name of a step is known only when it runs; write a text: `step="paid"`'),
        ("await ctx.sleep(1, step='a')\nawait ctx.sleep(1, step='a')", 2, "two steps are called a; give them different names"),
        (
            "await super().flow(ctx)",
            1,
            "flow of the base class would go on as flow of this one; give one another name",
        ),
    ],
)
def test_what_a_flow_cannot_do_is_refused_with_what_to_write(body: str, line: int, text: str) -> None:
    assert refusal(body) == (line, text)


def test_handlers_cannot_wait_and_flows_are_methods_that_take_ctx() -> None:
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
    method = ("only the methods of a document can wait", "make it a method of the class")
    assert [(reason, replacement) for _, reason, replacement in found] == [
        ("checkout waits, and handlers end at once", "start it in a handler: `ctx.start(self.checkout, ...)`"),
        ("checkout is a flow, which does nothing until it is started", "write `ctx.start(self.checkout, ...)`"),
        ("a flow takes (self, ctx: Command, ...)", "add the parameter"),
        method,
        method,
    ]


def test_elements_of_lists_cannot_wait_unless_they_are_values() -> None:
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
        (12, "last cannot wait, because it is an element of a list", "keep its position, or use a Table"),
        (
            19,
            "what is left of `for job` cannot wait, because it is elements of a list",
            "go through their positions, or use a Table",
        ),
    ]
