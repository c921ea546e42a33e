"""Tests that an await does not change the meaning of a flow's variables, or else the flow fails with the reason."""

import textwrap
from collections import Counter

import pytest

from cluster.documents.runtime import Code
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.handlers import random_variables
from tests.seeds import first_seed, share

NOW_MS = 1_700_000_000_000
ANN = Principal("ann", "acme")
REASONS = (
    "would be lost",
    "StoredTwice",
    "cannot be kept across an await",
    "the state has a copy",
    "the state holds a copy",
)
FLOWS = 12


def outcome(document, number, waits):
    """What a flow logs in a new document, or else the last line of its first failure."""
    document.instance = document.program.new(DocumentId("stage", "one"))
    document.create()
    result, now_ms = document.run("begin", number=number, waits=waits, given=["given"]), NOW_MS
    while result.code is Code.OK and (due := document.instance.pending.due(now_ms := now_ms + 1_000, 1)):
        result = document.fire(due[0].channel, due[0].payload, ANN, now_ms)
    return document.view()["log"] if result.code is Code.OK else result.error.splitlines()[-1]


@pytest.mark.slow
@pytest.mark.parametrize("batch", share(range(40), 1))
def test_generated_flows_do_the_same_with_and_without_their_awaits(stage, batch):
    first = first_seed() + batch * FLOWS
    seeds = range(first, first + FLOWS)
    document, found = stage(random_variables.document(seeds)), Counter()
    for number, seed in enumerate(seeds):
        straight, waited = outcome(document, number, False), outcome(document, number, True)
        refused = isinstance(waited, str) and any(reason in waited for reason in REASONS)
        assert refused or (waited == straight and isinstance(waited, list)), (random_variables.flow(seed), straight, waited)
        found["refused" if refused else "equal"] += 1
    assert found["equal"] >= FLOWS // 2, found


HELPERS = """
    async def add(self, ctx: Command, waits: bool, lines: list[str], fails: bool = False) -> list[str]:
        for line in "xy":
            if waits:
                await ctx.sleep(SECOND)
            lines.append(line)
        if fails:
            raise LookupError()
        return lines

    async def relay(self, ctx: Command, waits: bool, cart: Cart) -> None:
        await self.add(ctx, waits, cart.lines)

    async def keep(self, ctx: Command, waits: bool, cart: Cart) -> None:
        if waits:
            await ctx.sleep(SECOND)
        self.cart = cart

    async def count(self, ctx: Command, waits: bool, lines: list[str]) -> int:
        if waits:
            await ctx.sleep(SECOND)
        return len(lines)

    async def visit(self, ctx: Command, waits: bool, address: Address, seconds: int = 1) -> None:
        if waits:
            await ctx.sleep(SECOND * seconds)
        address.city += "!"

    async def file(self, ctx: Command, waits: bool, address: Address) -> None:
        if waits:
            await ctx.sleep(SECOND)
        self.homes.append(address)

    async def same(self, ctx: Command, lines: list[str]) -> list[str]:
        return lines
"""
CART = "cart = Cart(['tea'], Address('Oslo'))"
BOTH = "await ctx.all(self.keep(ctx, waits, cart), self.count(ctx, waits, cart.lines))"
ELEMENT = "self.homes.append(Address('A')); cart = Cart([], self.homes[0])"
LOST = "would be lost"
CASES = {
    "a list of a record": (f"{CART}; lines = cart.lines\nWAIT\nlines.append('milk')", "cart.lines", "['tea', 'milk']"),
    "a record in a record": (f"{CART}; at = cart.address\nWAIT\nat.city = 'Rome'", "cart.address.city", "'Rome'"),
    "a local time": ("slot = Slot(datetime(2030, 1, 1, 21, tzinfo=TOKYO))\nWAIT", "slot.begins.hour", "21"),
    "a typed list": (f"{CART}; floats = cart.prices.setdefault('a', [])\nWAIT\nfloats.append(1)", "floats", "[1.0]"),
    "state in a record": (
        "self.home = Address('A'); c = Cart([], self.home)\nWAIT\nc.address.city = 'B'",
        "self.home.city",
        "'B'",
    ),
    "an argument": ("lines = []\nsame = await self.add(ctx, waits, lines)\nsame.append('z')", "lines", "['x', 'y', 'z']"),
    "passed on": (f"{CART}\nawait self.relay(ctx, waits, cart)", "cart.lines", "['tea', 'x', 'y']"),
    "stored below": (f"{CART}\nawait self.keep(ctx, waits, cart)\ncart.lines.clear()", "self.cart.lines", "[]"),
    "raised": ("xs = []\ntry:\n    await self.add(ctx, waits, xs, True)\nexcept LookupError:\n    pass", "xs", "['x', 'y']"),
    "a time limit": ("xs = []\nawait ctx.first(self.add(ctx, waits, xs), ctx.sleep(DAY))", "xs", "['x', 'y']"),
    "only read": ("xs = ['a']\nns = await ctx.all([self.count(ctx, waits, xs) for _ in 'ab'])", "ns, xs", "([1, 1], ['a'])"),
    "a result at once": (
        "xs = ['a']\nys, _ = await ctx.all(self.same(ctx, xs), self.count(ctx, waits, []))",
        "xs + ys",
        "['a', 'a']",
    ),
    "a writer in all": ("xs = []\nawait ctx.all(self.add(ctx, waits, xs), self.count(ctx, waits, []))", "xs", "['x', 'y']"),
    "one object each": (
        "at = [Address('A'), Address('B')]\nawait ctx.all([self.visit(ctx, waits, at[n], 2 - n) for n in range(2)])",
        "[each.city for each in at]",
        "['A!', 'B!']",
    ),
    "ended before another raises": (
        "a = Address('A')\ntry:\n    await ctx.all(self.visit(ctx, waits, a), self.add(ctx, waits, [], True))\n"
        "except LookupError:\n    pass",
        "a.city",
        "'A!'",
    ),
    "changed after reading": (
        "xs = ['a']\nawait ctx.all([self.count(ctx, waits, xs) for _ in 'ab'])\nxs.append('b')",
        "xs",
        "['a', 'b']",
    ),
    "stored and read": (f"{CART}\n{BOTH}", "cart.lines, self.cart.lines", "(['tea'], ['tea'])"),
    "stored, then changed": (f"{CART}\n{BOTH}\ncart.lines.clear()", "self.cart.lines", LOST),
    "a list of records": (
        f"{CART}; cart.stops.append(Address('A')); a = cart.stops[0]\nWAIT\na.city = 'B'",
        "cart.stops[0].city",
        "'B'",
    ),
    "an element in a record": (f"{ELEMENT}\nWAIT", "cart.address.city", "'A'"),
    "a changed element": (f"{ELEMENT}\nWAIT\ncart.address.city = 'B'", "0", LOST),
    "appended below": ("a = Address('A')\nawait self.file(ctx, waits, a)\nWAIT", "a.city", "'A'"),
    "two writers": ("xs = list()\nawait ctx.all(self.add(ctx, waits, xs), self.add(ctx, waits, xs))", "0", LOST),
    "a stored list": ("xs = ys = ['a']; self.cart = Cart(ys, Address('A'))\nWAIT\nxs.append('b')", "0", LOST),
}


def source_of(*bodies):
    source = random_variables.HEAD.replace("FLOWS", ", ".join(f"self.case{number}" for number in range(len(bodies)))) + HELPERS
    for number, body in enumerate(bodies):
        source += f"    async def case{number}(self, ctx: Command, waits: bool, given: list[str]) -> None:\n"
        source += textwrap.indent(body.replace("WAIT", "if waits:\n    await ctx.sleep(SECOND)") + "\n", " " * 8)
    return source


@pytest.mark.slow
def test_known_cases_are_unaffected_by_awaits_or_report_the_lost_change(stage):
    document = stage(source_of(*(f"{body}\nself.log.append(repr(({shown})))" for body, shown, _ in CASES.values())))
    for number, (name, (_, _, expected)) in enumerate(CASES.items()):
        waited = outcome(document, number, True)
        if expected == LOST:
            assert LOST in waited, name
        else:
            assert waited == outcome(document, number, False) == [expected], name


@pytest.mark.parametrize(
    "call", ["ctx.start(self.add, waits, xs)\nWAIT", "await ctx.all([self.add(ctx, waits, xs) for _ in given])"]
)
def test_a_flow_that_reads_what_another_does_to_a_copy_is_refused_at_deployment(stage, call):
    with pytest.raises(InvalidBundle, match="add changes its own copy of xs after an await"):
        stage(source_of(f"xs = []\n{call}\nself.log = xs"))


def test_a_flow_is_deployed_if_the_source_shows_no_lost_change(stage):
    start = "ctx.start(self.add, waits, xs)"
    unread, of_the_state = f"xs = []\n{start}\nWAIT", f"xs = self.log\n{start}\nWAIT\nlen(xs)"
    unchanged, replaced = (
        f"xs = []\n{start.replace('add', 'count')}\nWAIT\nlen(xs)",
        f"xs = []\n{start}\nxs = []\nWAIT\nlen(xs)",
    )
    assert outcome(stage(source_of(of_the_state, unread, unchanged, replaced)), 0, True) == ["x", "y"]
