"""Tests that the committed example modules match their sources, and that guest libraries encode data as the host does."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.handlers.context import Stream
from cluster.documents.wasm.compiling import compile_module
from cluster.documents.wasm.engine import moot
from cluster.pytest_plugin import Simulate
from cluster.simulate import Simulation
from tests.documents.wasm import example

pytestmark = pytest.mark.slow

LIBRARY = """{
  "document": "Library", "module": "library.wasm", "gate": "anyone",
  "fields": {"names": {"type": "dict[str, str]", "visible": "public"}},
  "messages": {
    "echo": {"args": {"text": "str"}, "result": "str"},
    "sum": {"args": {"numbers": "list[int]"}, "result": "int"},
    "draw": {"result": "list[int]"},
    "name": {"args": {"name": "str"}},
    "forget": {"args": {"name": "str"}}
  },
  "views": {"names_known": {"result": "bool", "reads": ["names"]}}
}"""


@pytest.fixture(scope="module")
def in_python(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    return example.built(tmp_path_factory.mktemp("library"), example.HERE / "library.py")


@pytest.fixture(scope="module")
def in_javascript(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    return example.built(tmp_path_factory.mktemp("library"), example.HERE / "library.js", joined=False)


@pytest.fixture(scope="module", params=["library.c", "library.ts", "library.rs", "in_javascript", "in_python"])
def module(request: pytest.FixtureRequest) -> bytes:
    name: str = request.param
    return example.module(name) if name in example.MODULES else request.getfixturevalue(name)


@pytest.fixture
def library(module: bytes, tmp_path: Path, simulate: Simulate) -> Simulation:
    (tmp_path / "document.json").write_text(LIBRARY)
    (tmp_path / "library.wasm").write_bytes(module)
    return simulate(tmp_path)


@pytest.mark.parametrize("name", example.MODULES)
def test_the_module_was_built_from_its_source(name: str) -> None:
    assert example.module(name).endswith(example.origin(name)), "build it again: python -m tests.documents.wasm.example"


@pytest.mark.parametrize("text", ["", "tea", 'a "b" \\ /c', "größe €\U0001f600", "\0\b\f\n\r\t\x1f\x7f", "\n" * 5000])
def test_strings_round_trip(library: Simulation, text: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert library.visitor("ann@acme").echo(text=text) == text
    assert capsys.readouterr().out == 'said "it"\n\n'


def test_numbers_are_read_and_written(library: Simulation) -> None:
    ann = library.visitor("ann@acme")
    assert ann.sum(numbers=[]) == 0
    assert ann.sum(numbers=[5, -7, 2**53 - 1]) == 2**53 - 3
    assert ann.sum(numbers=[-(2**53) + 1, 0]) == -(2**53) + 1


def test_paths_name_entries_of_any_name(library: Simulation) -> None:
    ann = library.visitor("ann@acme")
    for name in ("x", 'a/b~c "d"'):
        ann.name(name=name)
    assert ann.view() == {"names": {"x": "yes", 'a/b~c "d"': "yes"}, "names_known": True}
    ann.forget(name='a/b~c "d"')
    assert ann.view() == {"names": {"x": "yes"}, "names_known": False}


def test_random_numbers_are_those_of_the_published_generator(library: Simulation) -> None:
    drawn = library.visitor("ann@acme").draw()
    seed = bytes.fromhex(library.history()["commands"][-1]["seed"])
    generator = Xoshiro(Stream(seed, b"moot.guest").read(32))
    assert drawn == [generator.below(1_000_000_007 if i % 2 else 6) for i in range(8)]


def test_javascript_has_the_clock_of_its_command_and_its_errors_are_reported(in_javascript: bytes) -> None:
    guest = compile_module(in_javascript)

    def answer(**request: object) -> dict[str, object]:
        asked = {"args": {}, "state": {}, "who": "ann@acme", **request}
        found: dict[str, object] = json.loads(guest.call(json.dumps(asked).encode(), 10**8).answer)
        return found

    command = {"do": "message", "now": 1_900_000_000_000, "random": "0123456789abcdef" * 4}
    drawn = (Xoshiro(bytes.fromhex(command["random"])).draw() >> 11) / 2**53
    assert answer(name="clock", **command)["ok"] == [1_900_000_000_000, "2030-03-17T17:46:40.000Z", 0, drawn]
    assert "a handler answers at once" in str(answer(name="wait", **command)["failed"])
    assert "Error: what only reads has no clock\n    at now (/moot.js:" in str(answer(do="view", name="clock")["failed"])


def test_python_reports_which_result_is_not_json(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "random")  # the library would seed it
    for stream in ("stdout", "stderr"):
        monkeypatch.setattr(sys, stream, getattr(sys, stream))

    @moot.document
    def handle(call: moot.Call) -> object:
        print("began")
        return {call.name}

    told = json.loads(sys.modules[__name__].WitWorld().handle('{"name": "go"}'))
    assert told["failed"].startswith("TypeError: Object of type set is not JSON serializable\n    at ")
    assert told["log"] == ["began"]


class Xoshiro:
    """xoshiro256** 1.0 of Blackman and Vigna."""

    def __init__(self, seed: bytes) -> None:
        self.state = [int.from_bytes(seed[at : at + 8], "little") for at in range(0, 32, 8)]

    def draw(self) -> int:
        s = self.state
        drawn = self.turned(s[1] * 5, 7) * 9 % 2**64
        shifted = s[1] << 17
        s[2] ^= s[0]
        s[3] ^= s[1]
        s[1] ^= s[2]
        s[0] ^= s[3]
        s[2] = (s[2] ^ shifted) % 2**64
        s[3] = self.turned(s[3], 45)
        return drawn

    @staticmethod
    def turned(value: int, by: int) -> int:
        value %= 2**64
        return (value << by | value >> 64 - by) % 2**64

    def below(self, stop: int) -> int:
        while (drawn := self.draw()) < 2**64 % stop:
            pass
        return drawn % stop
