"""Tests for the WebAssembly sandbox: a module gets only its request and fresh memory, and a failure ends only its own call."""

from __future__ import annotations

import platform
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

import wasmtime

from cluster.documents.wasm.engine.engine import compile_module
from cluster.documents.wasm.guest import CallOutcome, UnfitModule
from tests.documents.wasm.auctions import as_component, never_kept
from tests.documents.wasm.engine.modules import FUEL, growing, module, plain

ROOT = Path(__file__).parents[4]
STEPS = CallOutcome(limit="steps", fuel=FUEL)


KINDS = pytest.mark.parametrize("kind", [plain, never_kept, as_component])
KEPT_OR_NOT = pytest.mark.parametrize("kind", [plain, never_kept])


@KINDS
def test_a_call_is_answered_and_its_fuel_counted(kind: Callable[[str], str]) -> None:
    assert module(kind=kind).call(b"request", FUEL) == CallOutcome(b"done", fuel=4)


@KINDS
def test_no_state_persists_between_calls(kind: Callable[[str], str]) -> None:
    counting = "(i32.store8 (i32.const 16) (i32.add (i32.load8_u (i32.const 16)) (i32.const 1))) (i32.const 8)"
    counter = module(counting, kind=kind)
    assert {counter.call(b"", FUEL) for _ in range(3)} == {CallOutcome(b"eone", fuel=10)}


@pytest.mark.slow
def test_every_process_counts_the_same_fuel() -> None:
    script = "from tests.documents.wasm.engine.modules import growing; print(growing())"
    there = subprocess.run([sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, check=True, timeout=60)
    assert there.stdout.strip() == str(growing())
    assert growing().fuel > 250


@KINDS
@pytest.mark.parametrize(
    ("handle", "more"),
    [
        ("(loop $on (br $on)) (i32.const 8)", ""),
        ("(i32.const 8)", "(func $begin (loop $on (br $on))) (start $begin)"),
        ("(loop $on (drop (memory.grow (i32.const 1))) (br $on)) (i32.const 8)", ""),
        ("(loop $on (drop (table.grow (ref.null func) (i32.const 1))) (br $on)) (i32.const 8)", "(table 1 funcref)"),
    ],
)
def test_an_endless_loop_uses_up_the_budget(handle: str, more: str, kind: Callable[[str], str]) -> None:
    assert module(handle, more, kind=kind).call(b"", FUEL) == STEPS


@KINDS
def test_endless_recursion_uses_up_the_budget_wherever_the_stack_ends(kind: Callable[[str], str]) -> None:
    assert module("(call $again) (i32.const 8)", "(func $again (call $again))", kind=kind).call(b"", FUEL).limit == "steps"


@pytest.mark.skipif(platform.machine() != "x86_64", reason="frames have other sizes")
def test_recursion_is_as_deep_on_all_processors() -> None:
    """A processor that counts bits in one instruction could keep less of this function on the stack, and call it more often. So
    could another release of the engine.
    """
    count = 7
    locals = [f"(local $v{at} i64)" for at in range(count)]
    loads = [f"(local.set $v{at} (i64.load (i32.const {8 * at + 64})))" for at in range(count)]
    mixes = [
        f"(local.set $v{at} (i64.add (i64.popcnt (local.get $v{(at + 3) % count}))"
        f" (i64.shl (local.get $v{at}) (local.get $v0))))"
        for at in range(count)
    ]
    stores = [f"(i64.store (i32.const {8 * at + 64}) (local.get $v{at}))" for at in range(count)]
    again = "(if (local.get $left) (then (call $again (i32.sub (local.get $left) (i32.const 1)))))"
    function = f"(func $again (param $left i32) {' '.join(locals + loads + mixes + stores)} {again})"

    def ends(calls: int) -> str:
        return module(f"(call $again (i32.const {calls})) (i32.const 8)", function).call(b"", 100 * FUEL).limit

    assert [ends(6551), ends(6552)] == ["", "steps"]


@KINDS
def test_a_long_answer_reaches_its_limit(kind: Callable[[str], str]) -> None:
    long = "(i32.store (i32.const 12) (i32.const 0x100001)) (i32.const 8)"
    assert module(long, memory='(memory (export "memory") 32)', kind=kind).call(b"", FUEL).limit == "answer"


@KEPT_OR_NOT
@pytest.mark.parametrize(
    ("handle", "room", "told"),
    [
        ("(unreachable)", "(i32.const 64)", "unreachable"),
        ("(i32.load (i32.const -8))", "(i32.const 64)", "memory fault"),
        ("(i32.const -4)", "(i32.const 64)", "handle refers to 8 bytes at 4294967292, which are outside its memory"),
        ("(i32.const 65530)", "(i32.const 64)", "handle refers to 8 bytes at 65530"),
        ("(i32.const 8)", "(i32.const 65535)", "cabi_realloc refers to 7 bytes at 65535"),
        (
            "(i32.store (i32.const 12) (i32.const -1)) (i32.const 8)",
            "(i32.const 64)",
            "handle refers to 4294967295 bytes at 16",
        ),
    ],
)
def test_a_trap_or_a_wrong_address_is_reported(handle: str, room: str, told: str, kind: Callable[[str], str]) -> None:
    ended = module(handle, room=room, kind=kind).call(b"request", FUEL)
    assert told in ended.trap
    assert not ended.answer
    assert 0 < ended.fuel < FUEL


@pytest.mark.parametrize(
    ("handle", "room", "told"),
    [
        ("(unreachable)", "(i32.const 64)", "unreachable"),
        ("(i32.load (i32.const -8))", "(i32.const 64)", "out of bounds memory access"),
        ("(i32.const -4)", "(i32.const 64)", "pointer out of bounds"),
        ("(i32.const 9)", "(i32.const 64)", "not aligned"),
        ("(i32.const 8)", "(i32.const 65535)", "beyond end of memory"),
        ("(i32.store (i32.const 12) (i32.const -1)) (i32.const 8)", "(i32.const 64)", "string pointer/length out of bounds"),
        ("(i32.store (i32.const 16) (i32.const -1)) (i32.const 8)", "(i32.const 64)", "invalid utf-8"),
    ],
)
def test_component_faults_are_reported(handle: str, room: str, told: str) -> None:
    ended = module(handle, room=room, kind=as_component).call(b"request", FUEL)
    assert told in ended.trap
    assert (ended.answer, ended.limit) == (b"", "")


@pytest.mark.parametrize(
    ("more", "memory", "told"),
    [
        ("", '(memory (export "memory") 257)', "exceeds the limit"),
        ("", '(memory (export "memory") 1 2 shared)', "threads must be enabled"),
        ("", '(memory (export "memory") i64 1)', "memory64 must be enabled"),
        ("(table 20001 funcref)", '(memory (export "memory") 1)', "exceeds the limit of 20000"),
        ("(func (drop (v128.const i32x4 0 0 0 0)))", '(memory (export "memory") 1)', "SIMD support is not enabled"),
        ("", '(import "env" "clock" (func)) (memory (export "memory") 1)', "imports env.clock"),
        ("", "(memory 1)", "must export memory: memory"),
    ],
)
def test_a_module_that_requires_more_than_is_allowed_is_rejected(more: str, memory: str, told: str) -> None:
    with pytest.raises(UnfitModule, match=told):
        module(more=more, memory=memory)


MANY = " ".join("(core instance (instantiate $n))" for _ in range(65))
LARGE = "(core module $n (memory 1024)) (core instance (instantiate $n)) (core instance (instantiate $n))"


@pytest.mark.parametrize(
    ("component", "told"),
    [
        ('(import "clock" (func))', "imports clock"),
        ("", "must export handle: func"),
        (
            '(core module $m (func (export "f"))) (core instance $i (instantiate $m)) (func (export "handle") (canon lift'
            ' (core func $i "f")))',
            "must export handle: func",
        ),
        (f"(core module $n) {MANY}", "65 core module instances, which exceeds"),
        (f"{LARGE} {LARGE.replace('$n', '$o')} (core instance (instantiate $n))", "5 Wasm linear memories, which exceeds"),
        ("(core module (memory 1025))", "exceeds the limit"),
        ("(core module (memory 1 2 shared))", "threads must be enabled"),
        ("(core module (func (drop (v128.const i32x4 0 0 0 0))))", "SIMD support is not enabled"),
    ],
)
def test_a_component_that_requires_more_than_is_allowed_is_rejected(component: str, told: str) -> None:
    with pytest.raises(UnfitModule, match=told):
        compile_module(bytes(wasmtime.wat2wasm(f"(component {component})")))


def test_other_files_are_rejected_as_modules() -> None:
    with pytest.raises(UnfitModule, match="core module nor a component"):
        compile_module(b"(module)", 2)
    with pytest.raises(UnfitModule, match="neither WebAssembly nor UTF-8"):
        compile_module(b"\x7fELF\xff")
    with pytest.raises(UnfitModule, match="must export cabi_realloc"):
        compile_module(bytes(wasmtime.wat2wasm('(module (memory (export "memory") 1))')))
