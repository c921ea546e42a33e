"""Tests that stubs from the .proto file of release 0.8.0 work, for a class that has since gained a second service."""

from importlib.resources import files
from pathlib import Path

import msgspec
import pytest
from google.protobuf import descriptor_pb2, message_factory
from grpc_tools import protoc

from cluster.foundation.session.operations import Reply
from cluster.router.grpc.typed.files import descriptor
from cluster.router.grpc.typed.translator import Translator
from tests.router.grpc.typed.random_classes import load

RECORDED = Path(__file__).with_name("banks_0_8_0.proto")
"""What `moot space schema --format proto` of that release wrote for SOURCE. Neither may change."""
SOURCE = """
from datetime import timedelta
from moot import Aggregate, Blob, Command, Document, Maybe, Presence, Record, anyone, field, measure, on, read

class Door(Record):
    number: int
    pin_: str = field.private("")
    pin: str = ""
    size: tuple[int, int] = (0, 0)
class AsksResponse(Record):
    used: int
class Cursor(Record):
    at: int

class Bank(Document):
    gate = anyone
    door: Door | None = field.public(None)
    usage: AsksResponse | None = field.public(None)
    photo: Blob | None = field.public(None)
    cursors: Presence[Cursor] = field.public()
    @read.view
    def consistency(self, *, of: int = 1) -> int:
        return of
    @on.message
    def list(self, ctx: Command, page_size: int) -> None:
        ctx.ask(ctx.sender, Door(page_size), then=self.opened, within=timedelta(hours=1))
    @on.message
    def refuse(self, ctx: Command) -> None: ...
    @on.answer
    def opened(self, ctx: Command, done: Maybe[tuple[bool, str]]) -> None: ...
    @read.export
    def row(self) -> AsksResponse | None:
        return self.usage

class Usage(Aggregate, source=Bank.row):
    gate = anyone
    fullest = measure.index("used")
"""


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    compiled = tmp_path_factory.mktemp("stubs") / "set"
    includes = [f"-I{RECORDED.parent}", f"-I{files('grpc_tools') / '_proto'}"]
    assert protoc.main(["", *includes, f"-o{compiled}", RECORDED.name]) == 0
    (file,) = descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file
    return file


@pytest.fixture(scope="module")
def gateway():
    return Translator(load(SOURCE).schema(), "banks")


def declarations(file):
    methods = {(file.package, service.name, str(each)) for service in file.service for each in service.method}
    return methods | {
        (message.name, each.name, each.number, each.type, each.type_name, each.label, each.proto3_optional)
        for message in file.message_type
        for each in message.field
    }


def test_every_declaration_of_the_old_file_remains(recorded, gateway):
    assert declarations(recorded) < declarations(descriptor(gateway.api))


def test_old_stubs_send_and_read(recorded, gateway):
    stubs = message_factory.GetMessages([recorded])
    _, payload = gateway.request(gateway.api.methods["List"], stubs["banks.v1.ListRequest"](page_size=7).SerializeToString())
    assert msgspec.json.decode(payload) == {"page_size": 7}

    view = {"door": {"number": 7, "pin": "a", "size": [1, 2]}, "usage": None, "consistency": 3}
    data = gateway.response(gateway.api.methods["Read"], Reply(1, payload=msgspec.json.encode(view)))
    read = stubs["banks.v1.ReadResponse"].FromString(data).view
    assert (read.door.number, read.door.pin, read.door.size.item2, read.usage_is_null, read.consistency) == (7, "a", 2, True, 3)
