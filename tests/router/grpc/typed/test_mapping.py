"""Typed gRPC on generated classes. The oracles are protoc, protobuf's JSON parser, and the generic call's logged payload."""

from __future__ import annotations

import json
import os
import random
from collections import Counter
from collections.abc import Callable
from importlib.resources import files
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from google.protobuf import descriptor_pb2, json_format
from grpc_tools import protoc

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import ClusterError, InvalidPayload
from cluster.foundation.session.operations import Reply
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.files import descriptor, proto_text
from cluster.router.grpc.typed.translator import Translator

SEEDS = range(int(os.environ.get("TYPED_SEEDS", "20")))
HEAD = """
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Literal
from uuid import UUID
from moot import Command, Document, OrderedSet, Principal, Record, anyone, on
class Suit(Enum):
    HEARTS = "hearts"
    NONE = ""
"""
SAME = {
    "int": [0, -1, 2**53 - 1, str(2**53), str(-(2**63))],
    "float": [0.0, -0.0, 1.5, 1e300, 5e-324],
    "bool": [False, True],
    "str": ["", "é\0😀", "12"],
    "bytes": ["", "+/8=", "aGk="],
    "Decimal": ["0", "12.50", "-1E+30"],
    "UUID": ["0190a1b2-c3d4-8e5f-8a6b-7c8d9e0f1a2b"],
    "date": ["2030-01-31"],
    "datetime": [
        "1970-01-01T00:00:00.000Z",
        "1969-12-31T23:59:59.999Z",
        "0001-01-01T00:00:00.000Z",
        "9999-12-31T23:59:59.999Z",
    ],
    "Principal": ["ann@acme"],
    "Suit": ["hearts", ""],
    "Literal[0, 7]": [0, 7],
}
LEAVES: dict[str, list[tuple[Any, Any]]] = {name: [(each, each) for each in values] for name, values in SAME.items()} | {
    "timedelta": [("PT0S", "0s"), ("-PT0.5S", "-0.5s"), ("PT90.000001S", "90.000001s")],
    "Literal[1, 'a']": [(1, "1"), ("a", '"a"')],
}
NAMES = ["a", "b", "c", "value", "items", "message", "optional", "package", "position", "result"]
CLASSES = ["Row", "EchoRequest", "App", "AppView", "StringList", "DocumentPosition", "Timestamp", "row_"]


class Kind(NamedTuple):
    """A type. draw: returns one value, in Moot's JSON and in protobuf's JSON."""

    annotation: str
    draw: Callable[[], tuple[Any, Any]]
    nullable: bool = False

    def element(self) -> tuple[Any, Any]:
        plain, typed = self.draw()
        return plain, typed if not self.nullable else {} if plain is None else {"value": typed}


def members(kinds: dict[str, Kind]) -> tuple[Any, Any]:
    drawn = {name: kind.draw() for name, kind in kinds.items()}
    typed = dict((f"{name}_is_null", True) if plain is None else (name, typed) for name, (plain, typed) in drawn.items())
    return {name: plain for name, (plain, _) in drawn.items()}, typed


class Author:
    """Writes a random class whose handler `echo` takes some parameters and returns the first."""

    def __init__(self, seed: int) -> None:
        self.random, self.records = random.Random(seed), []

    def kinds(self, depth: int) -> dict[str, Kind]:
        return {name: self.kind(depth) for name in self.random.sample(NAMES, self.random.randint(2, 4))}

    def kind(self, depth: int) -> Kind:
        kind, coin = self._kind(depth), self.random.random
        return (
            kind
            if coin() < 0.7
            else Kind(f"{kind.annotation} | None", lambda: kind.draw() if coin() < 0.6 else (None, None), True)
        )

    def _kind(self, depth: int) -> Kind:
        form = self.random.choice(["leaf", "leaf", "list", "set", "dict", "tuple", "record"]) if depth else "leaf"
        if form == "leaf":
            name = self.random.choice([*LEAVES, *["int", "str"] * 4])
            return Kind(name, lambda: self.random.choice(LEAVES[name]))
        if form == "record":
            kinds, count = self.kinds(depth - 1), len(self.records)
            name = CLASSES[count] if count < len(CLASSES) else f"Row{count}"
            self.records.append(f"class {name}(Record):\n" + "".join(f"    {n}: {k.annotation}\n" for n, k in kinds.items()))
            return Kind(name, lambda: members(kinds))
        if form == "tuple":
            pair = {"item1": self.kind(0), "item2": self.kind(0)}
            annotation = f"tuple[{', '.join(each.annotation for each in pair.values())}]"
            return Kind(annotation, lambda: (list((drawn := members(pair))[0].values()), drawn[1]))
        item = self._kind(0) if form == "set" else self.kind(depth - 1)

        def draw() -> tuple[Any, Any]:
            drawn = {
                key: item.element()
                for key in self.random.sample(["", "z", "1"], self.random.randint(0, 1 if form == "set" else 3))
            }
            if form == "dict":
                return {k: v[0] for k, v in drawn.items()}, {"entries": [{"key": k, "value": v[1]} for k, v in drawn.items()]}
            return [each[0] for each in drawn.values()], {"items": [each[1] for each in drawn.values()]}

        return Kind({"list": "list[%s]", "set": "OrderedSet[%s]", "dict": "dict[str, %s]"}[form] % item.annotation, draw)

    def program(self, kinds: dict[str, Kind]) -> Any:
        first = next(iter(kinds))
        given = ", ".join(f"{name}: {kind.annotation}{' = None' * kind.nullable}" for name, kind in kinds.items())
        handler = f"    @on.message\n    def echo(self, ctx: Command, *, {given}) -> {kinds[first].annotation}:\n"
        handler += f"        return {first}\n"
        source = HEAD + "".join(self.records) + "class Thing(Document):\n    gate = anyone\n" + handler
        return BundleLoader().load(Bundle("app", (("app.py", source.encode()),)).encode())


def check_text(api: Api, folder: Path) -> None:
    served = descriptor(api)
    (folder / api.package).mkdir(exist_ok=True)
    (folder / served.name).write_text(proto_text(api))
    assert protoc.main(["", f"-I{folder}", f"-I{files('grpc_tools') / '_proto'}", f"-o{folder}/set", served.name]) == 0
    (compiled,) = descriptor_pb2.FileDescriptorSet.FromString((folder / "set").read_bytes()).file
    for message in compiled.message_type:
        for field in message.field:
            field.ClearField("json_name")
    assert compiled == served


def encoded(client: Translator, typed: Any) -> bytes:
    return json_format.ParseDict(typed, client.classes["EchoRequest"]()).SerializeToString()


def logged(program: Any, server: Translator, data: bytes) -> bytes:
    return program.check_sent("echo", server.request(server.api.methods["Echo"], data)[1])


@pytest.mark.parametrize("seed", SEEDS)
def test_a_typed_call_equals_the_generic_call(seed: int, tmp_path: Path) -> None:
    author = Author(seed)
    kinds = author.kinds(3)
    program, first = author.program(kinds), next(iter(kinds))
    server = Translator(program.schema(), "app")
    check_text(server.api, tmp_path)
    for _ in range(20):
        plain, typed = members(kinds)
        assert logged(program, server, encoded(server, typed)) == program.check_sent("echo", json.dumps(plain).encode())
        plain, typed = members({"result": kinds[first]})
        response = server.response(server.api.methods["Echo"], Reply(1, payload=json.dumps(plain["result"]).encode()))
        assert (
            response == json_format.ParseDict({"position": {}, **typed}, server.classes["EchoResponse"]()).SerializeToString()
        )


def after_a_change(seed: int, translator: Callable[..., Translator] = Translator) -> Counter[str]:
    """Send an old client's requests to a class in which one parameter was inserted, moved, removed, renamed or retyped."""
    author = Author(seed)
    kinds = author.kinds(1)
    changed, outcomes = list(kinds.items()), Counter[str]()
    (name, kind), at = changed.pop(at := author.random.randrange(len(kinds))), at
    added = Kind(f"{author._kind(0).annotation} | None", kind.draw, True)
    changed[at:at] = [[("new", added), (name, kind)], [], [], [("new", kind)], [(name, author.kind(0))]][seed % 5]
    changed += [(name, kind)] if seed % 5 == 1 else []
    new = author.program(dict(changed))
    client, server = translator(author.program(kinds).schema(), "app"), translator(new.schema(), "app")
    for _ in range(10):
        plain, typed = members(kinds)
        try:
            generic = new.check_sent("echo", json.dumps(plain).encode())
        except InvalidPayload:
            generic = None
        try:
            outcomes["same" if logged(new, server, encoded(client, typed)) == generic else "misread"] += 1
        except ClusterError:
            outcomes["same" if generic is None else "rejected"] += 1
    return outcomes


@pytest.mark.parametrize("seed", SEEDS)
def test_an_old_client_is_never_misread(seed: int) -> None:
    assert not after_a_change(seed)["misread"]


def test_field_numbers_never_change() -> None:
    program = Author(0).program({"amount": Kind("int", tuple)})
    assert "optional int64 amount = 122973812;" in proto_text(Api(program.schema(), "app"))
