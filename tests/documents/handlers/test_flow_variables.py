"""A variable means the same after an await as without it, or the flow fails with the reason."""

import textwrap
from collections import Counter

import pytest

from cluster.documents.runtime import Code
from cluster.ids import DocumentId, Principal
from tests.documents.handlers import random_variables
from tests.seeds import first_seed, share

NOW_MS = 1_700_000_000_000
ANN = Principal("ann", "acme")
REASONS = ("would be lost", "cannot wait", "StoredTwice", "the state has a copy")
FLOWS = 12


def outcome(document, number, waits):
    """What a flow logs in a new document, or else the last line of its first failure."""
    document.instance = document.program.new(DocumentId("stage", "one"))
    document.create()
    result, now_ms = document.run("begin", number=number, waits=waits, given=["given"]), NOW_MS
    while result.code is Code.OK and (due := document.instance.pending.due(now_ms := now_ms + 1_000, 1)):
        result = document.fire(due[0].channel, due[0].payload, ANN, now_ms)
    return document.view()["log"] if result.code is Code.OK else result.error.splitlines()[-1]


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
    assert found["equal"] >= FLOWS // 3, found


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

    async def same(self, ctx: Command, lines: list[str]) -> list[str]:
        return lines
"""
CART = "cart = Cart(['tea'], Address('Oslo'))"
LOST = "a change of this list would be lost"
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
    "two writers": ("xs = []\nawait ctx.all(self.add(ctx, waits, xs), self.add(ctx, waits, xs))", "0", LOST),
    "a writer in all": ("xs = []\nawait ctx.all(self.add(ctx, waits, xs), self.count(ctx, waits, []))", "xs", LOST),
    "a stored list": ("xs = ys = ['a']; self.cart = Cart(ys, Address('A'))\nWAIT\nxs.append('b')", "0", LOST),
}


def test_known_cases(stage):
    source = random_variables.HEAD.replace("FLOWS", ", ".join(f"self.case{number}" for number in range(len(CASES)))) + HELPERS
    for number, (body, shown, _) in enumerate(CASES.values()):
        body = body.replace("WAIT", "if waits:\n    await ctx.sleep(SECOND)") + f"\nself.log.append(repr(({shown})))\n"
        source += f"    async def case{number}(self, ctx: Command, waits: bool, given: list[str]) -> None:\n"
        source += textwrap.indent(body, " " * 8)
    document = stage(source)
    for number, (name, (_, _, expected)) in enumerate(CASES.items()):
        waited = outcome(document, number, True)
        if expected == LOST:
            assert LOST in waited, name
        else:
            assert waited == outcome(document, number, False) == [expected], name
