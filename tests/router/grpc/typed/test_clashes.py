"""Tests of the warnings about names, and of the option `grpc_names`. test_stubs.py checks them against real compilers."""

import pytest

from cluster.documents.deploy.warnings.notices import texts_of
from cluster.documents.deploy.wasm_loading import read_schema
from cluster.errors import InvalidBundle
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.clashes import clashes, name_warnings
from tests.cli.terminal import called
from tests.documents.wasm import program_bundles
from tests.router.grpc.typed.awkward_names import HEAD
from tests.router.grpc.typed.random_classes import load


def source(parameters, options=""):
    handler = f"    @on.message\n    def put(self, ctx: Command, {parameters}) -> None: ...\n"
    return f"{HEAD}class Shop(Document, {options}):\n    gate = anyone\n{handler}"


def api_of(parameters, options=""):
    return Api(load(source(parameters, options)).schema(), "shop")


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        ("key: str, größe: int, size: int, size_bytes: int, has_key: bool", []),
        ("body: str, body_bytes: int", [("body_bytes", "Java")]),
        ("has_owner: bool, owner: str", [("has_owner", "C++"), ("has_owner", "C#")]),
        ("body: bytes, mutable_body: int, size: int, mutable_size: int", [("mutable_body", "C++")]),
        ("parser: str", [("parser", "C#")]),
        ("цена: int, остаток: int", [("цена", ""), ("остаток", "")]),
        ("line_1: str, line1: str", [("line1", "")]),
        ("a_is_null: bool, a: int | None", [("a", "")]),
    ],
)
def test_a_chosen_name_ends_a_clash_and_keeps_the_numbers(parameters, expected):
    api = api_of(parameters)
    assert [(each.name, each.language) for each in clashes(api)] == expected
    assert all(f"`{name}`" in "".join(texts_of(name_warnings(api))) for name, _ in expected)

    chosen = {name: f"chosen{at}" for at, (name, _) in enumerate(expected)}
    renamed = api_of(parameters, f"grpc_names={chosen}")
    assert name_warnings(renamed) == []
    before, after = (each.methods["Put"].request.fields for each in (api, renamed))
    assert [each.number for each in before] == [each.number for each in after]
    assert {each.name for each in after} >= set(chosen.values())


def test_records_and_refusals_clash_under_the_names_of_their_classes():
    records = "".join(f"class {name}(Record):\n    n: int\n" for name in ("Swap", "Cart", "CartOrBuilder", "LoneOrBuilder"))
    classes = f"from moot import Refused\nclass Full(Refused): ...\n{records}class Shop("
    code = source("a: Swap, b: Cart, c: CartOrBuilder, d: LoneOrBuilder").replace("class Shop(", classes)
    api = Api(load(code.replace("-> None: ...", "-> None: raise Full()")).schema(), "shop")

    assert [(each.name, each.language) for each in clashes(api)] == [("Swap", "C++"), ("CartOrBuilder", "Java")]
    assert api.classes["FullRefusal"] == "Full"


def test_a_space_that_is_named_like_a_c_function_has_a_warning():
    api = Api(load(source("a: int")).schema(), "clock")
    assert texts_of(name_warnings(api)) == [
        "grpc: the package clock.v1 does not work in C++ stubs, unless you rename the space"
    ]


def test_an_entry_without_effect_has_a_warning():
    (warning,) = texts_of(name_warnings(api_of("price: int", "grpc_names={'prize': 'cost'}")))
    assert "`prize`" in warning


@pytest.mark.parametrize("names", ["['a']", "{'a': 1}", "{'a': 'цена'}", "{'a': ''}", "{'a': 'b;'}"])
def test_invalid_names_are_rejected(names):
    with pytest.raises(InvalidBundle, match=r"grpc_names must map|gRPC name of a"):
        api_of("a: int", f"grpc_names={names}")


def test_a_manifest_is_checked_like_a_class():
    bundle = program_bundles.bundle(grpc_names={"name": "1"})
    with pytest.raises(InvalidBundle, match="gRPC name of name"):
        read_schema(bundle)


@pytest.mark.slow
def test_the_cli_warns_beside_the_file(tmp_path):
    (tmp_path / "shop.py").write_text(source("descriptor: str"))
    done = called("space", "schema", "shop.py", "--format", "proto", cwd=tmp_path)
    assert "`descriptor` is a name that C++ and Java stubs already use" in done.err
    assert "grpc:" not in done.out
