"""Tests that a call in a reused WebAssembly instance has the same result and fuel as in a fresh one."""

from __future__ import annotations

import gc
import json
import os
import random
import threading
from typing import Any
from unittest.mock import Mock

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

import wasmtime

from cluster.documents.wasm.engine import instance_cache
from cluster.documents.wasm.engine.engine import compile_module
from cluster.documents.wasm.engine.instance_cache import InstanceCache
from cluster.documents.wasm.engine.pages import PAGE, PAGES_MAX, DirtyPageTracker, TooManyPages, pages_are_known
from cluster.documents.wasm.guest import CallOutcome
from tests.documents.wasm import example
from tests.documents.wasm.engine.modules import FUEL, module

COUNTING = "(i32.store8 (i32.const 16) (i32.add (i32.load8_u (i32.const 16)) (i32.const 1))) (i32.const 8)"
"""Answers with a letter that rises, if the memory remembers."""
IF_LONG = "(if (i32.gt_u (local.get 1) (i32.const 4)) (then {}))"

pytestmark = pytest.mark.skipif(not pages_are_known(), reason="this kernel does not tell which pages were written")


def instances(guest: Any) -> InstanceCache:
    found: InstanceCache = guest.call.__self__
    return found


def is_kept(guest: Any) -> bool:
    return bool(instances(guest)._kept)


def fresh(guest: Any, request: bytes, fuel: int = FUEL) -> CallOutcome:
    return instances(guest)._call_fresh(request, fuel)


def memory(guest: Any) -> bytes:
    (found,) = instances(guest)._kept
    return bytes(found._instance.memory)


@pytest.mark.parametrize("name", ["counter.c", "counter.rs", "counter.ts", "library.c", "library.rs", "library.ts"])
def test_varied_calls_end_as_in_fresh_instances_and_leave_nothing(name: str) -> None:
    guest, draw = compile_module(example.module(name)), random.Random(name)
    first = b""
    for _ in range(60):
        text = "".join(draw.choices('a"\\é\n/~', k=draw.choice((0, 3, 30, 3000))))
        numbers = draw.choices(range(99), k=draw.randint(0, 99))
        args = {"amount": draw.randint(-5, 105), "text": text, "name": text, "numbers": numbers}
        request = {
            "do": "message",
            "name": draw.choice(("add", "echo", "sum", "draw", "name", "forget")),
            "args": args,
            "who": "ann@acme",
            "state": {"total": draw.randint(0, 10**9)},
            "random": f"{draw.getrandbits(256):064x}",
        }
        told = json.dumps(request, separators=(",", ":"), ensure_ascii=False).encode()
        ended = guest.call(told, 10**7)
        assert ended.answer
        if is_kept(guest):
            first = first or memory(guest)
            assert memory(guest) == first
        assert ended == fresh(guest, told, 10**7)
    assert first, "none was kept"


@pytest.mark.parametrize(
    ("handle", "more"),
    [
        (COUNTING, ""),
        ("(global.set $n (i32.add (global.get $n) (i32.const 1))) (i32.store8 (i32.const 16) (global.get $n)) (i32.const 8)",
         "(global $n (mut i32) (i32.const 64))"),
        (COUNTING, '(func $begin (i32.store8 (i32.const 16) (i32.const 70))) (start $begin)'),
        (f"(table.set (i32.const 0) (ref.null func)) {COUNTING}", "(table 1 funcref)"),
    ],
)  # fmt: skip
def test_equal_calls_end_equally(handle: str, more: str) -> None:
    guest = module(handle, more)
    assert len({guest.call(b"request", FUEL) for _ in range(5)}) == 1
    assert guest.call(b"request", FUEL) == fresh(guest, b"request")


def test_tables_that_a_call_changes_are_new_in_the_next_one() -> None:
    """It would answer 1, 2, 2 in a kept instance."""
    answers = "(i32.store8 (i32.const 16) (call_indirect (result i32) (i32.const 0)))"
    functions = "(func $one (result i32) (i32.const 49)) (func $two (result i32) (i32.const 50))"
    guest = module(
        f"{answers} (table.set (i32.const 0) (ref.func $two)) (i32.const 8)",
        f"{functions} (table 1 funcref) (elem (i32.const 0) $one) (elem declare func $two)",
    )
    assert [guest.call(b"", FUEL).answer for _ in range(3)] == [b"1one"] * 3
    assert not is_kept(guest)


@pytest.mark.parametrize(
    ("body", "told"),
    [
        ("(unreachable)", "unreachable"),
        ("(drop (memory.grow (i32.const 1)))", ""),
        (f"(memory.fill (i32.const 0x10000) (i32.const 1) (i32.const {(PAGES_MAX + 1) * PAGE}))", ""),
    ],
)
def test_an_instance_that_cannot_be_restored_is_dropped(body: str, told: str) -> None:
    guest = module(f"{IF_LONG.format(body)} {COUNTING}", memory='(memory (export "memory") 100)')
    calm = guest.call(b"", FUEL)
    assert is_kept(guest)
    wild = guest.call(b"request", FUEL * 10)
    assert not is_kept(guest)
    assert told in wild.trap
    assert wild == fresh(guest, b"request", FUEL * 10)
    assert [guest.call(b"", FUEL) for _ in range(3)] == [calm] * 3
    assert is_kept(guest), "it is tried again"


@pytest.mark.parametrize("endless", ["(loop $on (br $on))", "(call $deeper)"])
def test_an_instance_that_exceeds_its_budget_is_reset(endless: str) -> None:
    spoiling = f"(i32.store8 (i32.const 16) (i32.const 0)) (global.set $spoilt (i32.const 1)) {endless}"
    more = "(global $spoilt (mut i32) (i32.const 0)) (func $deeper (call $deeper))"
    guest = module(f"(if (global.get $spoilt) (then (unreachable))) {IF_LONG.format(spoiling)} {COUNTING}", more)
    calm = guest.call(b"", FUEL)
    first = memory(guest)
    assert guest.call(b"request", FUEL * 10).limit == "steps"
    assert memory(guest) == first
    assert guest.call(b"", FUEL) == calm


def test_a_memory_may_begin_empty() -> None:
    """Its data are written by each call."""
    answers = "(i32.store (i32.const 8) (i32.const 16)) (i32.store (i32.const 12) (i32.const 1)) (i32.const 8)"
    text = f"""(module (memory (export "memory") 0)
      (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (drop (memory.grow (i32.const 1))) (i32.const 64))
      (func (export "handle") (param i32 i32) (result i32) {answers}))"""
    guest = compile_module(bytes(wasmtime.wat2wasm(text)))
    assert {guest.call(b"request", FUEL).answer for _ in range(3)} == {bytes(1)}


def test_a_budget_that_the_start_function_uses_up_is_used_up() -> None:
    counting = "(br_if $on (i32.lt_u (local.tee $n (i32.add (local.get $n) (i32.const 1))) (i32.const 99)))"
    guest = module(more=f"(func $begin (local $n i32) (loop $on {counting})) (start $begin)")
    whole = guest.call(b"", FUEL)
    assert is_kept(guest)
    for fuel in (1, whole.fuel // 2, whole.fuel - 5, whole.fuel - 1, whole.fuel):
        guest.call(b"", FUEL)
        ended = guest.call(b"", fuel)
        assert (ended.answer, ended.limit) == (fresh(guest, b"", fuel).answer, fresh(guest, b"", fuel).limit)


def modules(count: int, handle: str = COUNTING) -> list[Any]:
    return [module(handle, f"(global i32 (i32.const {number}))") for number in range(count)]


@pytest.mark.slow
def test_an_instance_is_evicted_after_being_idle_for_long(monkeypatch: pytest.MonkeyPatch) -> None:
    """Not before that: else modules that take turns would replace each other's instances with each call."""
    gc.collect()
    monkeypatch.setattr(instance_cache, "KEPT_MAX", 3)
    monkeypatch.setattr(instance_cache, "UNUSED_CALLS", 10)
    guests = modules(5)
    for guest in guests * 3:
        guest.call(b"", FUEL)
    assert [is_kept(guest) for guest in guests] == [True, True, True, False, False]
    for _ in range(10):
        guests[0].call(b"", FUEL)
        guests[4].call(b"", FUEL)
    assert [is_kept(guest) for guest in guests].count(True) == 3
    assert is_kept(guests[0])
    assert is_kept(guests[4])


@pytest.mark.slow
def test_cached_instances_have_a_total_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    gc.collect()
    monkeypatch.setattr(instance_cache, "KEPT_PAGES_MAX", 10)
    writing = f"(memory.fill (i32.const 0x1000) (i32.const 1) (i32.mul (local.get 1) (i32.const {PAGE})))"
    guests = modules(4, f"{writing} {COUNTING}")
    for guest in guests:
        guest.call(bytes(3), FUEL)
    assert [is_kept(guest) for guest in guests] == [True, True, False, False]
    assert guests[0].call(bytes(8), FUEL) == fresh(guests[0], bytes(8)), "which writes more than there is room for"
    assert [is_kept(guest) for guest in guests] == [False, True, False, False]


@pytest.mark.slow
def test_instances_end_with_their_module() -> None:
    guests = modules(2)
    for guest in guests:
        guest.call(b"", FUEL)
    assert all(map(is_kept, guests))
    del guest, guests
    gc.collect()
    assert not [each for each in instance_cache._keeping if each._kept]


def test_a_cached_instance_that_diverges_is_detected(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(instance_cache, "COMPARED_EVERY", 4)
    guest = module(COUNTING)
    good = guest.call(b"", FUEL)
    monkeypatch.setattr(DirtyPageTracker, "restore", lambda pages: None)
    assert [guest.call(b"", FUEL) == good for _ in range(4)] == [True, False, True, True]
    assert "diverged from a fresh one" in caplog.text
    assert not is_kept(guest)


def test_an_instance_that_was_compared_is_dropped_like_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instance_cache, "COMPARED_EVERY", 2)
    guest = module(COUNTING)
    good = guest.call(b"", FUEL)
    with monkeypatch.context() as patch:
        patch.setattr(DirtyPageTracker, "restore", Mock(side_effect=TooManyPages))
        assert guest.call(b"", FUEL) == good
        assert not is_kept(guest)
    assert [guest.call(b"", FUEL) for _ in range(3)] == [good] * 3


def test_nothing_is_left_whichever_thread_calls() -> None:
    """Each thread counts its own page faults, and each of these calls writes a page that none has written before."""
    writing = "(i32.store8 (i32.shl (local.get 1) (i32.const 12)) (i32.const 1))"
    guest = module(f"{writing} {COUNTING}", memory='(memory (export "memory") 4)')
    good = guest.call(b"", FUEL).answer
    first = memory(guest)
    for size in range(1, 60):
        caller = threading.Thread(target=guest.call, args=(bytes(size), FUEL))
        caller.start()
        caller.join()
        assert memory(guest) == first
        assert guest.call(b"", FUEL).answer == good


def test_after_a_fork_each_process_looks_at_its_own_memory() -> None:
    guest = module(COUNTING)
    good = guest.call(b"", FUEL)
    child = os.fork()
    if not child:
        os._exit(0 if [guest.call(b"", FUEL) for _ in range(3)] == [good] * 3 and is_kept(guest) else 1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def test_no_instance_is_cached_without_kernel_support(monkeypatch: pytest.MonkeyPatch) -> None:
    pages_are_known.cache_clear()
    monkeypatch.setattr("cluster.documents.wasm.engine.pages.os.pread", lambda file, size, at: bytes(size))
    assert not pages_are_known()
    guest = module(COUNTING)
    assert len({guest.call(b"", FUEL) for _ in range(3)}) == 1
    assert not is_kept(guest)
    pages_are_known.cache_clear()


def test_instances_are_cached_by_a_python_that_was_built_for_old_systems(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("os.memfd_create", raising=False)
    assert pages_are_known.__wrapped__()
