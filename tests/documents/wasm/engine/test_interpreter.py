"""Tests that reusing a JavaScript program's instance is unobservable, and that no state carries over between calls."""

from __future__ import annotations

import hashlib
import json
import random
from importlib.resources import files

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.meter import Exhausted
from cluster.documents.wasm.engine import instance_cache
from cluster.documents.wasm.engine.core_module import SLOTS
from cluster.documents.wasm.engine.engine import compile_module, load_native, native_name
from cluster.documents.wasm.engine.instance_cache import KEPT_MAX
from cluster.documents.wasm.engine.interpreter import INTERPRETERS, START_STEPS_MAX, JavaScript, interpreter
from cluster.documents.wasm.engine.pages import pages_are_known
from cluster.documents.wasm.guest import CallOutcome, ReadState, UnfitModule, Unreadable
from tests.documents.wasm.engine.recorded import SAMPLES

FUEL = 10**8
WORK = (SAMPLES / "program.js").read_text()


def nothing(field: str, key: str) -> tuple[bytes, int]:
    return b"", 1


def program(text: str) -> JavaScript:
    compiled = compile_module(text.encode())
    assert isinstance(compiled, JavaScript)
    return compiled


def is_kept(guest: JavaScript) -> bool:
    return bool(guest._instances._kept)


def fresh(guest: JavaScript, request: bytes, read: ReadState = nothing, fuel: int = FUEL) -> CallOutcome:
    """Call it in an instance of its own."""
    guest._reads.read = read
    return guest._instances._call_fresh(request, fuel)


@pytest.mark.slow
def test_varied_calls_end_as_in_fresh_instances_and_on_other_nodes() -> None:
    here, there, draw = program(WORK), program(WORK), random.Random(3)
    kept_calls = 0
    for _ in range(400):
        table = {
            f"r{each}": {"cents": draw.randrange(10**6), "note": "é" * draw.randrange(9)} for each in range(draw.randrange(60))
        }

        def read(field: str, key: str, table: dict[str, object] = table) -> tuple[bytes, int]:
            told = table if not key else table.get(key)
            return (b"" if told is None else json.dumps(told, ensure_ascii=False).encode()), 16

        request = {
            "name": draw.choice(("sum", "each", "sort", "date", "big", "room")),
            "rows": draw.choices([f"r{each}" for each in range(70)], k=draw.randrange(20)),
            "text": "".join(draw.choices('a"\\é\n/~😀', k=draw.choice((0, 3, 30, 300)))),
            "at": draw.randrange(2**42),
        }
        told = json.dumps(request).encode()
        ended = here.call(told, FUEL, read)
        assert json.loads(ended.answer)["calls"] == 1
        assert json.loads(ended.answer)["seen"] == [request["text"]]
        kept_calls += is_kept(here)
        assert ended == fresh(there, told, read)
    assert kept_calls > 300 or not pages_are_known()


@pytest.mark.parametrize(
    "change",
    [
        "Object.prototype.x = 1",
        "Array.prototype.push = () => { throw 1 }",
        "JSON.parse = JSON.stringify = String = undefined",
        "globalThis.mootRead = () => 'mine'",
        "globalThis.x = new Array(50000).fill(7)",
        "Promise.resolve().then(() => { globalThis.x = 1 })",
        "new Function('x = 5')()",
        "Object.freeze(globalThis)",
        "/(a)(b)/.exec('ab')",
    ],
)
def test_changes_of_one_call_are_not_visible_in_the_next(change: str) -> None:
    look = "[typeof x, ({}).x, [].push(1), JSON.stringify([1]), mootRead('a', ''), RegExp.$1, Object.isFrozen(globalThis)]"
    guest = program(f"(request) => {{ if (request) {{ {change}; return '' }} return String({look}) }}")
    first = guest.call(b"", FUEL, nothing)
    assert first.answer == b"undefined,,1,[1],,,false"
    guest.call(b"change", FUEL, nothing)
    assert guest.call(b"", FUEL, nothing) == first


@pytest.mark.parametrize(
    ("body", "limit", "answer"),
    [
        ("for (;;);", "steps", ""),
        ("/(a+)+b/.test('a'.repeat(99))", "steps", ""),
        ("const f = () => f(); try { f() } catch { return 'caught' }", "steps", ""),
        ("return JSON.stringify(JSON.parse('['.repeat(1e5) + ']'.repeat(1e5)))", "steps", ""),
        ("return 'x'.repeat((1 << 20) + 1)", "answer", ""),
        ("const all = []; for (;;) all.push(new Uint8Array(1 << 20))", "", "out of memory"),
        ("return 5", "", "returns a text"),
        ("throw null", "", "null"),
        ("return nobody", "", "ReferenceError: nobody is not defined\\n    at <anonymous> (<input>:1:"),
    ],
)
def test_a_hostile_call_ends_and_harms_no_other(body: str, limit: str, answer: str) -> None:
    guest = program(f"(request) => {{ if (request) {{ {body} }} return 'well' }}")
    well = guest.call(b"", FUEL, nothing)
    for _ in range(2):
        ended = guest.call(b"hostile", FUEL, nothing)
        assert (ended.limit, ended.trap) == (limit, "")
        assert answer in ended.answer.decode()
        assert guest.call(b"", FUEL, nothing) == well


@pytest.mark.parametrize("body", ["Date.now()", "return '\\ud800'"])
def test_access_to_host_resources_ends_the_call(body: str) -> None:
    ended = program(f"() => {{ {body} }}").call(b"", FUEL, nothing)
    assert "accessed the clock" in ended.trap


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("5", "its value is no function"),
        ("throw new Error('tired')", "Error: tired\n    at <eval> (<input>:1:"),
        ("const a = ;", "SyntaxError"),
        ("for (;;);", f"more than {START_STEPS_MAX} steps"),
        ("mootRead('a', '')", "cannot be read at startup"),
        ("Date.now()", "accessed the clock"),
        ("const all = new Uint8Array(9 << 20).fill(1); () => ''", "more than 8 MiB"),
        ("const all = []; for (;;) all.push(new Uint8Array(1 << 20))", "out of memory"),
    ],
)
def test_a_program_that_fails_to_start_is_rejected(text: str, told: str) -> None:
    with pytest.raises(UnfitModule) as refused:
        program(text)
    assert told in str(refused.value)


def test_reads_are_charged_to_the_call() -> None:
    guest = program("(request) => mootRead('total', request)")

    def costing(fuel: int) -> ReadState:
        return lambda field, key: (f"{field}{key}".encode(), fuel)

    cheap, dear = guest.call(b"x", FUEL, costing(1)), guest.call(b"x", FUEL, costing(1001))
    assert cheap.answer == dear.answer == b"totalx"
    assert dear.fuel - cheap.fuel == 1000
    assert guest.call(b"x", FUEL, costing(FUEL)).limit == "steps"
    assert guest.call(b"x", FUEL, costing(1)) == cheap


def test_a_read_that_is_refused_ends_the_call_even_if_the_program_catches_errors() -> None:
    guest = program("() => { try { return mootRead('a', '') } catch { return 'caught' } }")

    def unreadable(field: str, key: str) -> tuple[bytes, int]:
        raise Unreadable(f"there is no field {field}")

    def exhausted(field: str, key: str) -> tuple[bytes, int]:
        raise Exhausted("request")

    assert guest.call(b"", FUEL, unreadable).trap == "there is no field a"
    with pytest.raises(Exhausted):
        guest.call(b"", FUEL, exhausted)
    assert guest.call(b"", FUEL, nothing).answer == b""


def test_an_answer_to_a_read_may_be_large() -> None:
    guest = program("() => String(mootRead('a', '').length)")
    assert guest.call(b"", FUEL, lambda field, key: (b"x" * 3_000_000, 1)).answer == b"3000000"


@pytest.mark.skipif(not pages_are_known(), reason="this kernel does not tell which pages were written")
def test_an_instance_with_large_packages_is_cached() -> None:
    guest = program("const all = new Uint8Array(6 << 20).fill(1); () => String(all[0]++)")
    assert {guest.call(b"", FUEL, nothing) for _ in range(3)} == {fresh(guest, b"")}
    assert is_kept(guest)


def test_calls_are_compared_with_fresh_instances(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(instance_cache, "COMPARED_EVERY", 2)
    guest, reads = program("() => mootRead('a', '')"), []

    def read(field: str, key: str) -> tuple[bytes, int]:
        reads.append(field)
        return b"5", 1

    assert len({guest.call(b"", FUEL, read) for _ in range(4)}) == 1
    assert len(reads) == (6 if pages_are_known() else 4)
    assert not caplog.records


@pytest.mark.slow
def test_programs_share_the_cached_instances() -> None:
    rejections = []  # they exist until the end, and must hold no slot
    for _ in range(SLOTS - KEPT_MAX + 1):
        with pytest.raises(UnfitModule) as rejected:
            program("Date.now()")
        rejections.append(rejected)
    guests = [program(f"() => '{number}'") for number in range(KEPT_MAX + 3)]
    for _ in range(2):
        assert [int(guest.call(b"", FUEL, nothing).answer) for guest in guests] == list(range(KEPT_MAX + 3))
    assert sum(map(is_kept, guests)) <= KEPT_MAX


def test_programs_share_native_code_and_load_from_it() -> None:
    one, other = b"() => 'one'", b"() => 'other'"
    assert native_name(one) == native_name(other) != native_name(compile_wasm())
    guest = load_native(other, program(one.decode()).native())
    assert isinstance(guest, JavaScript)
    assert guest.call(b"", FUEL, nothing).answer == b"other"


def compile_wasm() -> bytes:
    return b"\0asm\x01\0\0\0"


def test_interpreters_are_never_changed() -> None:
    """Histories are replayed in them."""
    stored = {
        each.name.partition(".")[0]
        for each in files("cluster.documents.wasm.engine").joinpath("interpreters").iterdir()
        if "zst" in each.name
    }
    assert stored == set(INTERPRETERS.values())
    for name in stored:
        assert name == f"quickjs-{hashlib.blake2b(interpreter(name), digest_size=4).hexdigest()}"
