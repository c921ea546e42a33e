"""Tests that the schema gives a handler the record that its asks send, and never another."""

from __future__ import annotations

import inspect
import sys
from textwrap import indent

import pytest

from cluster.cli.space.check import _warnings
from cluster.documents.deploy.bundle import Bundle, from_path, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.requests import kinds
from cluster.documents.deploy.warnings.notices import Harmless
from cluster.tools.stubs.python import python_stub
from cluster.tools.stubs.typescript import typescript_stub

HEAD = """
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, Record, anyone, field, on

W, T = Principal("worker", "acme"), timedelta(days=1)

class Order(Record):
    cents: int

class Refund(Record):
    order: Order

class Base(Record):
    number: int

class Derived(Base):
    more: int

Alias = Order

def make() -> "Order":
    return Order(1)

class Shop(Document):
    gate = anyone
    name: str = field.private("")
    last: Refund | None = field.private(None)
    orders: list[Order] = field.private()

    @on.answer
    def done(self, ctx: Command, value: Maybe[bool]) -> None:
        pass

    def best(self) -> Order | None:
        return None

    def vague(self):
        return Refund(Order(1))

"""
WARNED = "no type, and a warning"
SILENT = "no type"


def ask(request: str) -> str:
    return f"ctx.ask(W, {request}, then=self.done, within=T)"


def method(*lines: str, parameters: str = "", head: str = "def run") -> str:
    return indent(f"{head}(self, ctx: Command{parameters}) -> None:\n" + indent("\n".join(lines), "    "), "    ") + "\n"


def outcomes(bundle: Bundle) -> tuple[dict[str, str], list[str]]:
    program = BundleLoader().load(bundle.encode())
    requests = program.schema().get("requests", {})
    return {name: each["$ref"].rpartition("/")[2] for name, each in requests.items()}, program.declaration.untyped_requests


FORWARD = method("ctx.ask(W, Refund(request), then=then, within=T)", parameters=", request, then", head="def ask")
OTHER_CLASS = "class Other(Document):\n    gate = anyone\n    @on.answer\n" + method(
    ask("Refund(Order(1))"), parameters=", value: Maybe[bool]", head="def done"
)
CASES = {
    "constructor": (method(ask("Order(1)")), "Order"),
    "by position": (method("ctx.ask(W, Order(1), self.done, T)"), "Order"),
    "by keyword": (method("ctx.ask(then=self.done, request=Order(1), to=W, within=T)"), "Order"),
    "alias of a class": (method(ask("Alias(1)")), "Order"),
    "variable": (method("one = Order(1)", "two = one", ask("two")), "Order"),
    "parameter": (method(ask("one"), parameters=", one: Order"), "Order"),
    "annotated variable": (method("one: Order = self.orders[0]", ask("one")), "Order"),
    "method": (method("if best := self.best():", "    " + ask("best")), "Order"),
    "function": (method(ask("make()")), "Order"),
    "field of a field": (method(ask("self.last.order")), "Order"),
    "equal asks": (method(ask("Order(1)"), ask("make()"), "ctx.cancel(self.done)"), "Order"),
    "another class's handler": (method(ask("Order(1)")) + OTHER_CLASS, "Order"),
    "a helper that is not used": (method(ask("Order(1)"), "ctx.cancel(self.done)") + FORWARD, "Order"),
    "text": (method(ask("'words'"), ask("f'{self.name}'")), SILENT),
    "plain field": (method(ask("self.name.strip()")), SILENT),
    "plain items": (method("for name in sorted(names):", "    " + ask("name"), parameters=", names: list[str]"), SILENT),
    "length": (method(ask("len(self.orders)")), SILENT),
    "different asks": (method(ask("Order(1)"), ask("Refund(Order(1))")), SILENT),
    "a record or text": (method(ask("Order(1)"), ask("'words'")), SILENT),
    "a record or None": (method(ask("Order(1)"), ask("None")), SILENT),
    "branches": (method(ask("Order(1) if self.name else Refund(Order(1))")), SILENT),
    "union": (method(ask("one"), parameters=", one: Order | Refund"), SILENT),
    "reassigned": (method("one = Order(1)", "one = Refund(one)", ask("one")), SILENT),
    "false annotation": (method("one: Order = Refund(Order(1))", ask("one")), SILENT),
    "base class": (method(ask("one"), parameters=", one: Base"), SILENT),
    "exact base class": (method(ask("Base(1)")), "Base"),
    "another ask": (method("self.ask(ctx, Order(1), then=self.done)") + FORWARD, SILENT),
    "alias of a handler": ("    also = done\n" + method(ask("Order(1)"), "ctx.ask(W, 5, self.also, T)"), SILENT),
    "reassigned parameter": (method("one = self.vague()", ask("one"), parameters=", one: Order"), WARNED),
    "loop": (method("one = Order(1)", "for one in self.vague():", "    " + ask("one")), WARNED),
    "item": (method(ask("self.orders[0]")), WARNED),
    "no annotation": (method(ask("Order(1)"), ask("self.vague()")), WARNED),
    "shadowed class": (method(ask("Order(1)"), parameters=", Order"), WARNED),
    "lambda": (method("one = Order(1)", f"(lambda one: {ask('one')})(5)"), WARNED),
    "passed handler": (method(ask("Order(1)"), "self.ask(ctx, Order(1), self.done)") + FORWARD, WARNED),
    "stored method": (method(ask("Order(1)"), "call = ctx.ask", "call(W, 5, self.done, T)"), WARNED),
    "unpacked arguments": (method(ask("Order(1)"), "ctx.ask(*[W, 5], self.done, T)"), WARNED),
}


@pytest.mark.parametrize("case", CASES)
def test_a_handler_has_a_record_only_if_all_its_asks_send_it(case):
    source, expected = CASES[case]
    requests, warnings = outcomes(from_source(HEAD + source, entry="document:Shop"))
    assert requests.get("done", WARNED if warnings else SILENT) == expected
    assert len(warnings) == (expected == WARNED)


def test_each_ask_of_a_flow_has_its_own_record():
    flow = method(
        "paid = await ctx.ask(W, order, bool, within=T)",
        "refund = await self.prepare(ctx)",
        "await ctx.all(ctx.ask(W, refund, bool, within=T), ctx.ask(W, order, bool, within=T))",
        "got = await ctx.ask(W, 'words', Order, within=T)",
        "await ctx.ask(W, self.orders[0], bool, within=T, step='vague')",
        ask("order"),
        parameters=", order: Order",
        head="async def buy",
    )
    prepare = "    async def prepare(self, ctx: Command) -> Refund:\n        return Refund(Order(1))\n"
    requests, (warning,) = outcomes(from_source(HEAD + flow + prepare))
    assert requests == {"done": "Order", "buy.paid": "Order", "buy.all": "Refund", "buy.all+2": "Order"}
    assert f":{HEAD.count(chr(10)) + 6}: the type of the request for buy.vague is unknown" in warning
    assert "`request: Order = ...`" in warning


def test_a_deployment_gives_the_warning():
    program = BundleLoader().load(from_source(HEAD + method(ask("self.orders[0]"))).encode())
    assert [each.kind for each in _warnings(program, "shop")] == [Harmless.UNTYPED_REQUEST]


def test_a_name_that_two_modules_define_means_the_imported_class(tmp_path):
    package = tmp_path / "shop"
    package.mkdir()
    (package / "zoo.py").write_text("from moot import Record\n\nclass Order(Record):\n    animal: str\n")
    flow = method("theirs = await ctx.ask(W, zoo.Order('cat'), bool, within=T)", ask("Order(1)"), head="async def buy")
    (package / "__init__.py").write_text("from . import zoo" + HEAD + flow)
    schema = BundleLoader().load(from_path(package).encode()).schema()
    records = {name: schema["$defs"][each["$ref"].rpartition("/")[2]] for name, each in schema["requests"].items()}
    assert {name: each["required"] for name, each in records.items()} == {"done": ["cents"], "buy.theirs": ["animal"]}


def test_requests_change_nothing_else_in_the_schema_or_the_generated_clients():
    records = "class Pairs(Record):\n    pair: tuple[int, str]\n\nclass Shop("
    head = HEAD.replace("class Shop(", records).replace(
        'name: str = field.private("")', "pair: tuple[int, str] = field.public((0, ''))"
    )
    plain, typed = (
        BundleLoader().load(from_source(head + method(ask(request))).encode()).schema() for request in ("5", "Pairs((1, ''))")
    )
    assert typed["requests"] == {"done": {"$ref": "#/$defs/Pairs"}}
    assert {**typed, "$defs": {}} == {**plain, "requests": typed["requests"]}
    assert python_stub(typed, "shop") == python_stub(plain, "shop")
    assert typescript_stub(typed, "shop") == typescript_stub(plain, "shop")


def test_a_request_that_is_nested_too_deeply_leaves_the_rest_of_the_schema():
    records = "".join(f"class R{n + 1}(Record):\n    inner: R{n} | None\n" for n in range(50))
    head = HEAD.replace("class Shop(", f"class R0(Record):\n    cents: int\n{records}class Shop(")
    program = BundleLoader().load(from_source(head + method(ask("R50(None)"))).encode())
    assert "requests" in program.schema()

    limit = sys.getrecursionlimit()
    sys.setrecursionlimit(len(inspect.stack(0)) + 100)
    try:
        schema = program.schema()
    finally:
        sys.setrecursionlimit(limit)
    assert "requests" not in schema
    assert schema["$defs"] == {}


def test_the_work_is_linear_in_the_source(monkeypatch):
    visits = []
    of = kinds.Kinds.of
    monkeypatch.setattr(kinds.Kinds, "of", lambda *given: visits.append(None) or of(*given))

    def work(count: int) -> int:
        visits.clear()
        chain = [f"v{n + 1} = v{n} if self.name else v{n}" for n in range(count)]
        asks = [ask(f"v{n}") for n in reversed(range(count))]
        outcomes(from_source(HEAD + method(*["v0 = Order(1)"] * count, *chain, *asks)))
        return len(visits)

    assert 0 < work(90) <= 3.3 * work(30)
