"""Generates documents with random field types, sends them valid and invalid values, and records all that replicas agree on."""

from __future__ import annotations

import json
import random
from typing import Any, NamedTuple

from cluster.documents.runtime import Invocation, Limits
from cluster.errors import InvalidPayload, TooLarge
from tests.documents.conftest import loaded
from tests.documents.state.residency import ANN, STAGE

LEAVES: dict[str, list[Any]] = {
    "int": [0, -7, 2**53 - 1, "12", str(2**63 - 1)],
    "str": ["", "a", "é😀", 'q"[{', "x" * 600],
    "float": [0.5, -0.0, 3],
    "bool": [True, False],
    "bytes": ["", "+/8="],
    "Decimal": ["1.50", 2],
    "datetime": ["2026-01-31T12:00:00.000Z", "2026-01-31T12:00:00+01:00"],
    "Principal": ["ann@acme"],
    "Color": ["red", "green"],
    "Literal[1, 'one']": [1, "one"],
    "tuple[str, ...]": [[], ["a", "x" * 600]],
    "tuple[int, str]": [[1, "a"]],
    "Text": ["", "text"],
    "OrderedSet[int]": [[], [2, 1]],
    "Blob": [{"data": "+/8=", "media_type": "image/png"}, {"data": "AAAA", "media_type": "image/png"}],
}
INVALID = [None, True, 1.5, "?", "\ud800", str(2**63), [], {}, [[1]], {"other": 1}]
DEFAULTS = {"int": "1", "str": "'d' * 600"}
WRITES = [
    "self.first = value",
    "self.first = value; self.second = copy.deepcopy(self.first); raise Refused('undone')",
    "self.first = value; self.second = value",
    "self.second = self.first; self.first = value",
    "self.box = Box(value); return str(len(self.box.held))",
    "self.boxes = [Box(copy.deepcopy(value)) for _ in range(2)]",
    "self.boxes.extend([Box(value), None]); self.boxes.reverse()",
    "box = Box(value); self.boxes = [box] * 30; del self.boxes[1:]",
    "self.boxes = [Box(value)]; self.boxes = [*self.boxes, None]; self.boxes[0].name += 1",
    "self.first = value; self.second = self.first.copy(); self.first.clear()",
    "self.rows = [Box(copy.deepcopy(value), name) for name in range(2)]",
    "self.rows.clear(); self.first.clear(); self.boxes.clear()",
]
SOURCE = """
import copy
import enum
from datetime import datetime
from decimal import Decimal
from typing import Literal
from cluster import Blob, Command, Document, OrderedSet, Principal, Record, Refused, Table, Text, anyone, field, on

class Color(enum.Enum):
    RED = "red"
    GREEN = "green"
{classes}
class Box(Record):
    held: {kind}
    name: int = 0

class Stage(Document):
    gate = anyone
    first: {kind} = field.public()
    second: {kind} = field.public()
    box: Box | None = None
    boxes: list[Box | None] = field.public()
    rows: Table[Box] = field.public(key="name")
    file: Blob | None = None

    @on.message
    def show(self, ctx: Command) -> {kind}:
        return self.first
"""
HANDLER = """
    @on.message
    def write_{number}(self, ctx: Command, value: {kind}) -> str | None:
        {body}
"""


class Shape(NamedTuple):
    """A generated type. `form` is "leaf", "optional", "list", "record" or the key type of a dictionary."""

    form: str
    annotation: str
    parts: tuple[Shape, ...] = ()


class Generator:
    """A seeded source of types and of their JSON values.

    width: the greatest length of an outermost container.
    """

    def __init__(self, seed: int, width: int) -> None:
        self.random = random.Random(seed)
        self.width = width
        self.classes: list[str] = []
        self.faults = 0.0

    def shape(self, depth: int, forms: tuple[str, ...] = ("leaf", "optional", "list", "record", "record", "str")) -> Shape:
        form = self.random.choice(forms) if depth else "leaf"
        if form == "leaf":
            return Shape(form, self.random.choice(["int", "str"] * 5 + list(LEAVES)))
        if form == "record":
            parts = tuple(self.shape(self.random.randrange(depth)) for _ in range(self.random.randint(1, 4)))
            name = f"Record{len(self.classes)}"
            fields = [f"    f{at}: {part.annotation}" for at, part in enumerate(parts)]
            if parts[-1].annotation in DEFAULTS:
                fields[-1] += f" = {DEFAULTS[parts[-1].annotation]}"
            self.classes.append("\n".join([f"\nclass {name}(Record):", *fields, ""]))
            return Shape(form, name, parts)
        part = self.shape(depth - 1)
        annotation = {"optional": "{} | None", "list": "list[{}]"}.get(form, f"dict[{form}, {{}}]")
        return Shape(form, annotation.format(part.annotation), (part,))

    def value(self, shape: Shape, width: int) -> Any:
        if self.random.random() < self.faults:
            return self.random.choice(INVALID)
        if shape.form == "leaf":
            return self.random.choice(LEAVES[shape.annotation][: self.random.choice([2] * 30 + [9])])
        if shape.form == "optional":
            return self.random.choice([None, self.value(shape.parts[0], width)])
        if shape.form == "record":
            members = [(f"f{at}", self.value(part, width)) for at, part in enumerate(shape.parts)]
            if self.random.random() < self.faults:
                members.append(("other", 1))
            self.random.shuffle(members)
            return dict(members[self.random.random() < self.faults :])

        count = self.random.choice([width, self.random.randint(0, width)])
        items = [self.value(shape.parts[0], max(2, width // 30)) for _ in range(count)]
        if shape.form == "list":
            return items
        return {"1.0" if self.random.random() < self.faults else str(at): item for at, item in enumerate(items)}


def transcript(seed: int, format: int, width: int) -> list[Any]:
    """Return what the leader and a replica make of each generated message."""
    generator = Generator(seed, width)
    shape = generator.shape(4, ("list", "list", "list", "str", "int", "Decimal" if format > 1 else "int"))
    source = SOURCE.format(classes="".join(generator.classes), kind=shape.annotation)
    for number, body in enumerate(WRITES):
        source += HANDLER.format(number=number, kind=shape.annotation, body=body.replace("; ", "\n        "))
    if format == 1:  # it has no `copy`, and copies whatever is stored
        source = source.replace("import copy", "").replace("copy.deepcopy", "").replace("tuple[int, str]", "tuple[int, ...]")
    program = loaded(source, format=format)
    instance = program.new(STAGE)

    seen: list[Any] = []

    def run(channel: str, payload: bytes, limits: Limits | None = None) -> None:
        outcome = instance.run(Invocation(channel, payload, ANN, 1_000, bytes(32), len(seen) + 1, limits=limits))
        seen.append((outcome.code, outcome.error, outcome.answer, outcome.steps, outcome.writes, instance.size_bytes()))

    run("", b"{}")
    for number in generator.random.choices(range(len(WRITES)), k=12):
        generator.faults = generator.random.choice([0, 0, 0.5 / width])
        payload = json.dumps({"value": generator.value(shape, width)}, separators=(",", ":")).encode()
        try:
            payload = program.check_sent(f"write_{number}", payload)
            seen.append(payload)
        except (InvalidPayload, TooLarge) as error:
            seen.append(str(error))
            if b"\\ud800" in payload:
                continue
        steps_max = generator.random.randint(1, 20 * width)
        run(f"write_{number}", payload, generator.random.choice([None, None, None, Limits(steps_max=steps_max)]))
    run("show", b"{}")
    seen.append(instance.dump())
    seen.append(program.load(STAGE, instance.dump()).dump())
    return seen
