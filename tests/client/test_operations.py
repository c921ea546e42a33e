"""Tests that the clients and tools offer what the table in operations.py says, and that the table lists every client method."""

import inspect
import re
from functools import cache
from pathlib import Path

import pytest
from typer.main import get_command

import cluster
from cluster.chaos import actor
from cluster.cli.app import app
from cluster.client import Change, Client, Document, Watch
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.files import descriptor
from cluster.simulate import Asked, Screen, Simulation, Visitor
from cluster.v1 import documents_pb2 as wire
from tests.client.operations import GENERIC_METHODS, OPERATIONS, OTHER_METHODS, TYPED_CLASS, Lacks, Offers
from tests.router.grpc.typed.random_classes import load

ROOT = Path(cluster.__file__).parent
BROWSER = ROOT / "router/static/moot"
KIT = ROOT / "documents/typescript"
CELL = re.compile(r"(\w+)\.(\w+)(?:\((\w+)\))?")
TYPED_CELL = re.compile(r"(\w+)(?:\((\w+)\))?(?: -> (\w+))?")


def text_of(files):
    return "\n".join(file.read_text() for file in files)


def interface(declarations, name):
    """The body of a TypeScript interface, without its comments."""
    body = re.search(rf"^export interface {name}\b.*?^}}", declarations.read_text(), re.DOTALL | re.MULTILINE)[0]
    return re.sub(r"/\*\*.*?\*/", "", body, flags=re.DOTALL)


def in_python(*classes):
    def offers(cell):
        owner, member, parameter = CELL.fullmatch(cell).groups()
        (cls,) = [each for each in classes if each.__name__ == owner]
        if parameter:
            return parameter in inspect.signature(getattr(cls, member)).parameters
        return hasattr(cls, member) or member in cls.__init__.__code__.co_names

    return offers


def in_javascript(declarations, *scripts):
    def offers(cell):
        owner, member, option = CELL.fullmatch(cell).groups()
        rest = rf".*\b{option}\b" if option else ""
        is_declared = re.search(rf"^  (readonly )?{member}\b{rest}", interface(declarations, owner), re.MULTILINE)
        return is_declared and re.search(rf"^ +(async |get )?{member}(\(|: | = ){rest}", text_of(scripts), re.MULTILINE)

    return offers


def in_page(cell):
    return cell in text_of((ROOT / "tools/devserver/static").glob("*.js"))


def in_cli(cell):
    group, name, *options = cell.split()
    command = get_command(app).commands[group].commands[name]
    return set(options) <= {option for parameter in command.params for option in parameter.opts}


@cache
def typed_methods():
    """The names of the fields in the request and in the response of each typed method, from the served descriptor."""
    file = descriptor(Api(load(TYPED_CLASS).schema(), "banks"))
    fields = {f".{file.package}.{message.name}": {each.name for each in message.field} for message in file.message_type}
    return {
        each.name: (fields[each.input_type], fields[each.output_type]) for service in file.service for each in service.method
    }


def in_typed_services(cell):
    method, *wanted = TYPED_CELL.fullmatch(cell).groups()
    found = typed_methods().get(method)
    return found is not None and all(name is None or name in fields for name, fields in zip(wanted, found, strict=True))


OFFERS = Offers(
    python=in_python(Client, Document, Watch, Change),
    browser=in_javascript(BROWSER / "moot.d.ts", BROWSER / "client.js", BROWSER / "document.js"),
    python_kit=in_python(Simulation, Visitor, Screen, Asked),
    typescript_kit=in_javascript(KIT / "test.d.ts", KIT / "test.js"),
    actor=in_python(actor.Actor, actor.Question),
    dev=in_page,
    cli=in_cli,
    typed=in_typed_services,
)


def cells_of(tool):
    return [cell for offers in OPERATIONS.values() if not isinstance(cell := getattr(offers, tool), Lacks)]


@pytest.mark.parametrize("tool", Offers._fields)
def test_a_tool_offers_each_operation_unless_the_table_gives_a_reason(tool):
    assert [cell for cell in cells_of(tool) if not getattr(OFFERS, tool)(cell)] == []


def test_each_generic_method_has_a_typed_one_unless_the_table_gives_a_reason():
    assert GENERIC_METHODS.keys() == set(wire.DESCRIPTOR.services_by_name["DocumentService"].methods_by_name)
    assert [cell for cell in GENERIC_METHODS.values() if not isinstance(cell, Lacks) and not in_typed_services(cell)] == []


def python_methods():
    members = [member for cls in (Client, Document, Watch) for member in inspect.getmembers(cls, inspect.isfunction)]
    return {name for name, _ in members if not name.startswith("_")}


def browser_methods():
    bodies = [interface(BROWSER / "moot.d.ts", name) for name in ("Client", "LiveDocument")]
    return set(re.findall(r"^  (\w+)[(<]", "\n".join(bodies), re.MULTILINE))


@pytest.mark.parametrize(("tool", "methods"), [("python", python_methods), ("browser", browser_methods)])
def test_the_table_lists_every_method_of_a_client(tool, methods):
    listed = {CELL.fullmatch(cell)[2] for cell in cells_of(tool)}
    assert methods() - listed == OTHER_METHODS[tool], "add a row to OPERATIONS, and the operation to every tool"
