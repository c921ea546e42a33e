"""Tests that the stubs of typed gRPC clients keep working. See "Typed gRPC" in docs/internals/formats.md."""

from pathlib import Path

from tests.upgrade.record import SAMPLES
from tests.upgrade.typed_mapping import mapping

CURRENT = Path(__file__).with_name("typed_mapping.txt")


def test_the_mapping_only_gains_methods_and_fields():
    lines = list(mapping())
    assert lines == CURRENT.read_text().splitlines(), "record an addition in this file; any other change needs a new version"
    for recorded in SAMPLES.glob("*/typed.txt"):
        assert set(recorded.read_text().splitlines()) <= set(lines), f"clients of {recorded.parent.name} depend on every line"
