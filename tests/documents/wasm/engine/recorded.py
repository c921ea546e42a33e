"""Recorded outcomes of WebAssembly calls: the result, trap or limit, and the fuel used.

An engine release with different outcomes would make replicas diverge and change the results of replayed commands.

    python -m tests.documents.wasm.engine.recorded    lists the calls that differ on the installed release, and exits with 1
    python -m tests.documents.wasm.engine.recorded --record      rewrites samples/calls.json; use it only to add calls

The document modules are those of release 0.2, plus a JavaScript program. The other modules consist of single instructions with
boundary values as operands. docs/internals/engine.md explains when to run this.
"""

from __future__ import annotations

import argparse
import hashlib
import itertools
import json
import random
import struct
import sys
from collections.abc import Iterator
from pathlib import Path

import wasmtime

from cluster.documents.wasm.engine.engine import compile_module
from cluster.documents.wasm.engine.settings import RELEASE
from cluster.documents.wasm.guest import CallOutcome, Guest, Program
from tests.documents.wasm.auctions import as_component

SAMPLES = Path(__file__).with_name("samples")
CALLS = SAMPLES / "calls.json"
FUEL = 1_000_000
REQUESTS = 20
"""To each module of a document."""

INTEGERS = (
    0,
    1,
    2,
    7,
    31,
    33,
    0x7F,
    0x80,
    0xFFFF,
    0x7FFFFFFF,
    0x80000000,
    0xFFFFFFFF,
    0x7FFFFFFFFFFFFFFF,
    0x8000000000000000,
    2**64 - 1,
)
FLOATS = (
    0.0,
    -0.0,
    0.5,
    1.5,
    -2.5,
    1e-310,
    3.4e38,
    -2147483649.0,
    4294967295.5,
    9.3e18,
    1.9e19,
    float("inf"),
    float("-inf"),
    float("nan"),
)
UNARY = {"i": "clz ctz popcnt eqz extend8_s extend16_s", "f": "abs neg ceil floor trunc nearest sqrt"}
BINARY = {
    "i": "add sub mul div_s div_u rem_s rem_u and or xor shl shr_s shr_u rotl rotr "
    "eq ne lt_s lt_u gt_s gt_u le_s le_u ge_s ge_u",
    "f": "add sub mul div min max copysign eq ne lt gt le ge",
}
CONVERSIONS = {
    "i32.wrap_i64": "i64",
    "i64.extend_i32_s": "i32",
    "i64.extend_i32_u": "i32",
    "i64.extend32_s": "i64",
    "f32.demote_f64": "f64",
    "f64.promote_f32": "f32",
    **{f"{to}.reinterpret_{of}": of for to, of in (("i32", "f32"), ("i64", "f64"), ("f32", "i32"), ("f64", "i64"))},
    **{f"{to}.convert_{of}_{sign}": of for to, of, sign in itertools.product(("f32", "f64"), ("i32", "i64"), "su")},
    **{
        f"{to}.trunc_{how}{of}_{sign}": of
        for to, how, of, sign in itertools.product(("i32", "i64"), ("", "sat_"), ("f32", "f64"), "su")
    },
}
"""Instructions that take a value of another type."""
COMPARING = {"eqz", *(name for name in " ".join(BINARY.values()).split() if name[:2] in ("eq", "ne", "lt", "gt", "le", "ge"))}

MODULE = """(module (memory (export "memory") 1)
  (data (i32.const 8) "\\10\\00\\00\\00\\08\\00\\00\\00")
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 64))
  (func (export "handle") (param i32 i32) (result i32) BODY (i32.const 8)) MORE)"""
"""Its request is two operands of 8 bytes, and its answer has 8 bytes."""
OTHERS = {
    "memory": "(drop (memory.grow (i32.load (i32.const 64)))) (i32.store (i32.const 16) (memory.size))",
    "copies": "(memory.fill (i32.const 100) (i32.const 7) (i32.load (i32.const 64)))"
    " (memory.copy (i32.const 16) (i32.const 100) (i32.load (i32.const 72)))",
    "loads": "(i64.store (i32.const 16) (i64.load (i32.load (i32.const 64))))",
    "loops": "(loop $on (br_if $on (i32.load (i32.const 64))))",
    "table": "(i32.store (i32.const 16) (call_indirect $t (result i32) (i32.load (i32.const 64))))",
}
MORE = """(table $t 3 funcref) (elem (table $t) (i32.const 0) func $one $other)
  (func $one (result i32) (i32.const 1)) (func $other (param i32))"""


def found() -> dict[str, str]:
    """Everything that is recorded, by its name: a digest of how the calls ended."""
    return {name: _digest(ends) for name, ends in _ends()}


def _ends() -> Iterator[tuple[str, list[CallOutcome]]]:
    for path in sorted(SAMPLES.glob("*.wasm")):
        guest = compile_module(path.read_bytes())
        yield path.stem, [guest.call(request, 100 * FUEL) for request in requests()]
    yield "program", _called_program()
    for name, taken, body in _instructions():
        yield name, _called(MODULE.replace("BODY", body).replace("MORE", ""), taken)
    for name, body in OTHERS.items():
        text = MODULE.replace("BODY", body).replace("MORE", MORE)
        yield name, _called(text, "i64")
        yield f"{name}, in a component", _called(as_component(text), "text")


def requests() -> Iterator[bytes]:
    """Commands to library.c and its like."""
    draw = random.Random(0)
    for number in range(REQUESTS):
        text = "".join(draw.choices('a"\\é\n/~', k=draw.choice((0, 3, 300))))
        args = {"text": text, "name": text, "numbers": draw.choices(range(-99, 99), k=draw.randint(0, 99))}
        name = ("echo", "sum", "draw", "name", "forget")[number % 5]
        request = {"do": "message", "name": name, "args": args, "random": f"{draw.getrandbits(256):064x}"}
        yield json.dumps(request, separators=(",", ":"), ensure_ascii=False).encode()


def _called_program() -> list[CallOutcome]:
    """Call a program in JavaScript, which also reads rows."""
    program: Program = compile_module((SAMPLES / "program.js").read_bytes())
    draw, rows = random.Random(0), {f"r{number}": {"cents": number} for number in range(REQUESTS)}

    def read(field: str, key: str) -> tuple[bytes, int]:
        return json.dumps(rows[key] if key else rows).encode(), 100

    ends = []
    for number in range(REQUESTS):
        text = "".join(draw.choices('a"\\é\n/~', k=draw.choice((0, 3, 300))))
        name = ("sum", "each", "sort", "date", "big")[number % 5]
        request = {"name": name, "rows": draw.choices([*rows], k=number), "text": text, "at": draw.randrange(2**42)}
        ends.append(program.call(json.dumps(request).encode(), 100 * FUEL, read))
    return ends


def _called(text: str, taken: str) -> list[CallOutcome]:
    """Call a module with all pairs of operands of a type. Components are given and answer text."""
    guest: Guest = compile_module(bytes(wasmtime.wat2wasm(text)))
    if taken in ("i32", "i64", "text"):
        operands = [value.to_bytes(8, "little") for value in INTEGERS]
        operands = [each for each in operands if taken != "text" or each.isascii()]
    else:
        operands = [struct.pack("<d" if taken == "f64" else "<f4x", value) for value in FLOATS]
    return [guest.call(one + two, FUEL) for one in operands for two in operands]


def _instructions() -> Iterator[tuple[str, str, str]]:
    """Each instruction, the type that it takes, and code that stores what it makes of the operands."""
    for taken in ("i32", "i64", "f32", "f64"):
        one, two = f"({taken}.load (i32.const 64))", f"({taken}.load (i32.const 72))"
        for names, given in ((UNARY, one), (BINARY, f"{one} {two}")):
            for name in names[taken[0]].split():
                yield f"{taken}.{name}", taken, _stored("i32" if name in COMPARING else taken, f"({taken}.{name} {given})")
    for name, taken in CONVERSIONS.items():
        yield name, taken, _stored(name[:3], f"({name} ({taken}.load (i32.const 64)))")


def _stored(kind: str, value: str) -> str:
    return f"({kind}.store (i32.const 16) {value})"


def _digest(ends: list[CallOutcome]) -> str:
    """Where a trap was is left out: its text is for operators."""
    results = [[end.answer.hex(), end.trap.strip().rpartition("\n")[2].strip(), end.limit, end.fuel] for end in ends]
    return hashlib.blake2b(json.dumps(results).encode(), digest_size=8).hexdigest()


def main() -> int:
    """See the module."""
    parser = argparse.ArgumentParser(prog="python -m tests.documents.wasm.engine.recorded")
    parser.add_argument("--record", action="store_true")
    record = parser.parse_args().record
    now = found()
    if record:
        CALLS.write_text(json.dumps(now, indent=1) + "\n")
        return 0
    recorded = json.loads(CALLS.read_text())
    differing = [name for name, digest in recorded.items() if now.get(name) != digest]
    print(f"wasmtime {RELEASE}: {len(differing)} of {len(recorded)} differ{': ' * bool(differing)}{', '.join(differing)}")
    return bool(differing)


if __name__ == "__main__":
    sys.exit(main())
