"""Tests that the benchmarks tell optimized builds of Python from others."""

import pytest

from chaos.bench.interpreter import build_of

PLAIN = {"CONFIG_ARGS": "'--enable-shared'", "prefix": "/opt/python", "PGO_PROF_USE_FLAG": "-fprofile-use"}
PACKAGED = {**PLAIN, "prefix": "/usr"}
UNKNOWN, UNOPTIMIZED = "build optimization unknown", "unoptimized build (no PGO or LTO)"


@pytest.mark.parametrize(
    ("variables", "machine", "debian", "expected"),
    [
        (PLAIN, "x86_64", False, UNOPTIMIZED),
        ({**PLAIN, "CONFIG_ARGS": "'--enable-optimizations=no' '--with-lto=no'"}, "x86_64", False, UNOPTIMIZED),
        ({**PLAIN, "CONFIG_ARGS": "'--enable-optimizations' '--with-lto'"}, "x86_64", False, "optimized build (PGO, LTO)"),
        ({**PLAIN, "PY_CORE_CFLAGS": "-O3 -fprofile-instr-use=code.profclangd"}, "arm64", False, "optimized build (PGO)"),
        (PACKAGED, "x86_64", True, "optimized build (PGO, Debian package)"),
        ({**PACKAGED, "Py_DEBUG": 1}, "x86_64", True, UNKNOWN),
        (PACKAGED, "m68k", True, UNKNOWN),
        (PACKAGED, "x86_64", False, UNKNOWN),
        ({}, "x86_64", False, UNKNOWN),
    ],
)
def test_the_kind_of_build_is_named(variables, machine, debian, expected):
    assert build_of(variables, machine, debian=debian) == expected
