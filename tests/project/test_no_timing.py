"""Tests that no test asserts on a measured duration, which would depend on the machine and its load.

Count steps, calls or bytes instead, inject a clock, or move the check to a benchmark. To guard against a hang, use
`asyncio.timeout` or compare the clock with a deadline.
"""

from __future__ import annotations

import ast
import re
import textwrap
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
CLOCK = re.compile(
    r"\b(?:(?:monotonic|perf_counter|process_time|thread_time)(?:_ns|_ms)?|clock_gettime(?:_ns)?|cpu_times|timeit"
    r"|time\.time(?:_ns)?|os\.times|loop(?:\(\))?\.time)\(|\.ru_[us]time\b"
)
"""An expression that reads a real clock."""
SCRIPT_DURATION = re.compile(r"(?:Date|performance)\.now\(\) - [A-Za-z_]|process\.(?:hrtime|cpuUsage)")
"""JavaScript that measures a duration. Scripts report to assertions in Python, so the measurement itself is rejected."""


class Durations:
    """Tracks which variables of a function hold a reading of a clock, and which a difference of two readings."""

    def __init__(self, function: ast.AST) -> None:
        self._readings: set[str] = set()
        self._durations: set[str] = set()
        for target, value in sorted(assignments(function), key=lambda pair: pair[0].lineno):
            if self.has_duration(value):
                self._durations.add(ast.unparse(target))
            elif self._is_reading(value):
                self._readings.add(ast.unparse(target))

    def has_duration(self, expression: ast.expr) -> bool:
        return any(self._is_duration(node) for node in ast.walk(expression))

    def _is_duration(self, node: ast.AST) -> bool:
        match node:
            case ast.BinOp(left, ast.Sub(), right):
                return self._is_reading(left) and self._is_reading(right)
            case ast.Name() | ast.Attribute():
                return ast.unparse(node) in self._durations
        return False

    def _is_reading(self, node: ast.expr) -> bool:
        match node:
            case ast.BinOp(left, _, right):
                return self._is_reading(left) or self._is_reading(right)
            case ast.Call(function):
                return CLOCK.search(f"{ast.unparse(function)}(") is not None
            case ast.Attribute(value, name):
                return ast.unparse(node) in self._readings or bool(CLOCK.search(f".{name}")) or self._is_reading(value)
            case ast.Name(name):
                return name in self._readings
        return False


def assignments(function: ast.AST) -> list[tuple[ast.expr, ast.expr]]:
    """The target and the value of each assignment. `a, b = x, y` counts as two."""
    found: list[tuple[ast.expr, ast.expr]] = []
    for node in ast.walk(function):
        match node:
            case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
                found += zip(targets, values, strict=False)
            case ast.Assign(targets, value):
                found += [(target, value) for target in targets]
            case ast.AnnAssign(target, _, ast.expr() as value) | ast.AugAssign(target, _, value) | ast.NamedExpr(target, value):
                found.append((target, value))
    return found


def timing_assertions(source: str) -> list[int]:
    """The lines of the assertions that depend on a duration measured in the same function."""
    if not CLOCK.search(source):  # parsing every file would be slow
        return []
    lines = set()
    for function in ast.walk(ast.parse(source)):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            durations = Durations(function)
            asserts = (node for node in ast.walk(function) if isinstance(node, ast.Assert))
            lines |= {node.lineno for node in asserts if durations.has_duration(node.test)}
    return sorted(lines)


def sources(*suffixes: str) -> dict[str, str]:
    """The text of the files below tests/, by path. Benchmarks are left out: measuring is their job."""
    paths = (path for suffix in suffixes for path in TESTS.rglob(f"*{suffix}") if "node_modules" not in path.parts)
    kept = (path for path in paths if path.name != "benchmark.py" and path != Path(__file__))
    return {path.relative_to(TESTS).as_posix(): path.read_text(encoding="utf-8") for path in kept}


@pytest.mark.slow
def test_no_test_asserts_on_a_measured_duration() -> None:
    found = sources(".py")
    assert "documents/sandbox/test_budget.py" in found
    assert [f"{name}:{line}" for name, source in found.items() for line in timing_assertions(source)] == []


def test_no_script_measures_a_duration() -> None:
    assert [name for name, source in sources(".py", ".js", ".mjs", ".ts").items() if SCRIPT_DURATION.search(source)] == []


def in_a_test(body: str) -> str:
    return "async def test():\n" + textwrap.indent(body, "    ")


@pytest.mark.parametrize(
    "body",
    [
        "began = time.monotonic()\nassert time.monotonic() - began < 1",
        "began = time.process_time()\nelapsed = time.process_time() - began\nassert elapsed < 3",
        "began, count = perf_counter(), 0\nended = perf_counter()\ntook = ended - began\nms = took * 1000\nassert ms < 5",
        "began = loop.time()\nassert sweeps <= (loop.time() - began) * 1000 / SWEEP_MS",
        "began = time.time() * 1000\nassert time.time() * 1000 - began > 200",
        "before = process.cpu_times()\nassert process.cpu_times().user - before.user < 1",
        "before = getrusage(RUSAGE_SELF).ru_utime\nassert getrusage(RUSAGE_SELF).ru_utime - before < 1",
    ],
)
def test_the_rule_finds_a_planted_assertion(body: str) -> None:
    source = in_a_test(body)
    assert timing_assertions(source) == [len(source.splitlines())]


@pytest.mark.parametrize(
    "body",
    [
        "deadline = time.monotonic() + 60\nwhile not done():\n    assert time.monotonic() < deadline",
        "token = sign(int(time.time()) - 600)\nassert expired(token)",
        "began = time.monotonic()\nassert done(), time.monotonic() - began",
        "began = world.now_ms\nassert world.now_ms - began < 500 < time.time()",
    ],
)
def test_the_rule_allows_hang_guards_timestamps_and_simulated_time(body: str) -> None:
    assert timing_assertions(in_a_test(body)) == []


def test_the_rule_finds_a_planted_measurement_in_a_script() -> None:
    assert SCRIPT_DURATION.search("longest = Math.max(longest, performance.now() - began);")
    assert not SCRIPT_DURATION.search("const expired = Date.now() - 60_000;")
