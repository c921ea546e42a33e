"""Tests for the deployment of `on_missing="create"`, and for the channel on which such a creation runs."""

from __future__ import annotations

import pytest

from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import MISSING_CHANNEL, Code, Invocation
from cluster.errors import InvalidBundle, InvalidPayload, UnknownChannel
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

SOURCE = """
from cluster import Command, Document, Principal, anyone, field, on, read

class Stage(Document, on_missing="create"):
    owner: Principal = field.public()

    @on.construct
    def open(self, ctx: Command, size: int = 3) -> int:
        self.owner = ctx.sender
        return size

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.authority == "acme" and (self.owner == who or 1 // 0 == 0)
"""
ALICE, EVE = Principal("alice", "acme"), Principal("eve", "outside")


def come(program: DocumentProgram, who: Principal) -> tuple[Code, bytes, bytes]:
    instance = program.new(DocumentId("stage", "one"))
    before = instance.dump()
    outcome = instance.run(Invocation(MISSING_CHANNEL, program.check(MISSING_CHANNEL, b"{}"), who, 0, bytes(32), 1))
    assert outcome.code is Code.OK or instance.dump() == before
    return outcome.code, outcome.answer, outcome.writes


def test_the_constructor_runs_with_defaults_and_the_gate_checks_its_result() -> None:
    program = loaded(SOURCE)
    assert come(program, ALICE)[:2] == (Code.OK, b"3")
    assert come(program, EVE) == (Code.DENIED, b"{}", b"")
    assert program.creates_missing
    assert program.schema()["onMissing"] == "create"


def test_a_constructor_that_needs_a_parameter_is_refused_at_deployment() -> None:
    with pytest.raises(InvalidBundle, match=r"on-missing: .* no argument for size"):
        loaded(SOURCE.replace("size: int = 3", "size: int"))


def test_a_class_without_a_constructor_creates_too_if_its_fields_have_defaults() -> None:
    source = (
        'from cluster import Document, anyone\nclass Stage(Document, on_missing="create"):\n    gate = anyone\n    n: int = 0\n'
    )
    assert come(loaded(source), EVE)[0] is Code.OK


def test_on_missing_accepts_only_create_and_refuse() -> None:
    with pytest.raises(InvalidBundle, match=r"on_missing of Stage"):
        loaded(SOURCE.replace('"create"', '"invent"'))


def test_only_create_on_use_classes_have_the_channel_and_it_takes_no_parameters() -> None:
    with pytest.raises(UnknownChannel):
        loaded(SOURCE.replace(', on_missing="create"', "")).check(MISSING_CHANNEL, b"{}")
    with pytest.raises(InvalidPayload):
        loaded(SOURCE).check(MISSING_CHANNEL, b'{"size": 4}')
