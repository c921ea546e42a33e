"""Assembles the modules of a random program."""

from __future__ import annotations

import random
import re
from dataclasses import dataclass
from functools import partial
from textwrap import indent
from typing import Final

from chaos.programs import mistakes
from chaos.programs.bodies import Body
from chaos.programs.library import defined_in, helpers_for, with_imports
from chaos.programs.schema import Schema, Type

ENTRY: Final = "app/subject.py"
HANDLERS: Final = ("m0", "m1", "m2", "m3")
FLOWS: Final = ("w0", "w1")
SLIPS: Final = tuple(f"s{number}" for number in range(24))
"""Handlers that consist of one mistake. In a longer handler, the first exhausted budget would hide all later mistakes."""
CALLS: Final = ("self.ring", "self.assist", "self.child")
FILL_LOG: Final = "self.{0}.clear()\nfor row in {1}: self.{0}.put(row)"
FIXED_MEMBERS: Final = """\
flow: str = field.private('')
@on.message
def receive(self, ctx: Command, given: {sent}) -> None: pass
@on.answer
def answered(self, ctx: Command, value: Maybe[int]) -> None: pass
@cached_property
def cached(self): return self.f6
async def echo(self, ctx: Command, given):
    await ctx.sleep(timedelta(seconds=1))
    return given"""


@dataclass(frozen=True, slots=True)
class Source:
    """A generated program.

    files: its modules by path. Each imports only earlier ones.
    argument: the field whose value is the argument of every message.
    """

    schema: Schema
    files: dict[str, str]
    argument: str


def generate(chance: random.Random, *, is_exact: bool) -> Source:
    """Draw a program. Its messages are `HANDLERS`, `FLOWS`, `reset`, which fills all fields, and with mistakes `SLIPS`."""
    schema = Schema(chance, is_exact=is_exact)
    argument = chance.choice([name for name, kind in schema.fields.items() if schema.is_sendable(kind)])
    sent = schema.fields[argument]
    members = [*_handlers(schema, sent), *_views(schema, sent)]
    chance.shuffle(members)
    inherited = chance.choice([0, 0, 4])
    own = [*_fields(schema, sent), FIXED_MEMBERS.format(sent=sent), *members[inherited:]]
    document = _suite(f"class Subject({'Mixin, ' if inherited else ''}Document, version=1):", *own)
    if inherited:
        document = _suite("class Mixin:", *members[:inherited]) + "\n" + document
    classes = "\n".join([*schema.classes, "class Told(Event):\n    value: list[int]"])
    shared = helpers_for(classes + document) + "\n" + classes
    if module := chance.choice(["", ".shapes", "app.shapes"]):
        files = {"app/shapes.py": shared, ENTRY: f"from {module} import {', '.join(defined_in(shared))}\n{document}"}
    else:
        files = {ENTRY: f"{shared}\n{document}"}
    futures = ("", "from __future__ import annotations\n")
    return Source(schema, {path: chance.choice(futures) + with_imports(text) for path, text in files.items()}, argument)


def next_version(source: Source, chance: random.Random) -> dict[str, str]:
    """A version with the same behavior. It renames one field from `fN` to `gN`, and its hook carries over another."""
    files, kinds = source.files, list(source.schema.fields.values())
    renamed, carried = chance.sample([number for number in range(6) if kinds[number].name != "Log"], 2)
    text = re.sub(rf"(?<=self\.)f{renamed}\b", f"g{renamed}", files[ENTRY]).replace("version=1", "version=2")
    text = re.sub(rf"(?m)^    f{renamed}(: .*)\)$", rf"    g{renamed}\1, was='f{renamed}')", text).replace("(, was", "(was")
    hook = f"@on.upgrade(since=1)\ndef carry(self, ctx: Command, before: Before) -> None: self.f{carried} = before.f{carried}\n"
    return files | {ENTRY: text.replace("from moot import ", "from moot import Before, ") + indent(hook, "    ")}


def _suite(head: str, *parts: str) -> str:
    return head + "\n" + indent("\n".join(parts), "    ")


def _fields(schema: Schema, sent: Type) -> list[str]:
    """The fields, their policies, and the handlers that fill them."""
    chance, body = schema.chance, Body(schema, sent)
    condition = body.expression(Type("bool"))
    lines = [
        "gate = anyone",
        f"@read.policy\ndef allows(self, who: Principal) -> bool:\n    return who.agent == 'ann' or {condition}",
    ]
    for name, kind in schema.fields.items():
        policies, options = ["allows"], []
        if kind.name in ("Table", "Log"):
            head = f"@read.policy\ndef sees_{name}(self, row: {kind.arguments[0]}, who: Principal) -> bool:"
            lines.append(_suite(head, f"return ({chance.choice(['row.n', 'row.level + self.f6', 'len(repr(row))'])}) % 2 == 0"))
            policies += [f"sees_{name}"] * 2
            options = chance.sample(["index=('n', 'tag')", "window=latest(2)"], chance.randint(0, 2))
            options += ["key='name'"] * (kind.name == "Table")
        policy = chance.choice(["", "", *policies])
        lines.append(
            f"{name}: {kind} = field.{'visible' if policy else 'public'}({', '.join(filter(None, [policy, *options]))})"
        )
    values = [
        FILL_LOG.format(name, body.literal(Type("list", kind.arguments)))
        if kind.name == "Log"
        else f"self.{name} = {body.literal(kind)}"
        for name, kind in schema.fields.items()
    ]
    if not schema.is_exact:
        lines.append("tree: Tree = field.public()")
        values.append("self.tree = Tree([])")
    return [*lines, _suite("@on.construct\n@on.message\ndef reset(self, ctx: Command) -> None:", *values)]


def _handlers(schema: Schema, sent: Type) -> list[str]:
    chance, function = schema.chance, partial(_function, schema, sent)
    found = [
        function("@on.alarm\ndef ring", 1, None, CALLS),
        function("def assist", 1, sent, CALLS),
        function("async def child", 3, sent, CALLS),
    ]
    for name in HANDLERS:
        result = chance.choice([None, *filter(schema.is_sendable, schema.fields.values())])
        decorators = chance.choice(["@on.message", "@on.message(allow=anyone)", "@on.message\n@logged"])
        found.append(function(f"{decorators}\ndef {name}", chance.randint(2, 6), result, ()))
    for name in () if schema.is_exact else SLIPS:
        head = f"@on.message\ndef {name}(self, ctx: Command) -> None:"
        found.append(_suite(head, Body(schema, sent).statement_from(mistakes.STATEMENTS, 1)))
    for name in FLOWS:
        found.append(function(f"async def run_{name}", chance.randint(3, 7), None, ("self.ring",)))
        head = f"@on.message\ndef {name}(self, ctx: Command, given: {sent}) -> None:"
        found.append(_suite(head, f"self.flow = ctx.start(self.run_{name}, given)"))
    return found


def _function(schema: Schema, sent: Type, head: str, length: int, result: Type | None, without: tuple[str, ...]) -> str:
    body = Body(schema, sent, is_flow=head.startswith("async"), without=without)
    body.declare("given", sent)
    lines = [body.block(length), "print('given', repr(given))", f"return {body.expression(result, 1) if result else ''}"]
    return _suite(f"{head}(self, ctx: Command, given: {sent}) -> {result}:", *lines)


def _views(schema: Schema, sent: Type) -> list[str]:
    chance, found = schema.chance, []
    for number in range(3):
        body = Body(schema, sent)
        kind = chance.choice([*filter(schema.is_sendable, schema.fields.values()), Type("list", (schema.records[0],))])
        if chance.random() < 0.5:
            shown = chance.choice(["object", "int", "bool"] if schema.is_exact else ["Use", "Effect", "int"])
            kind, value = Type("str"), f"repr({body.expression(Type(shown))})"
        else:
            value = body.expression(kind)
        who = chance.choice(["", "", ", who: Principal"])
        found.append(_suite(f"@read.view\ndef v{number}(self{who}) -> {kind}:", f"return {value}"))
    return found
