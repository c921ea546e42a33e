"""Tests that a change of code is reported exactly when another viewer can then see a stored value."""

from functools import cache
from itertools import product

import pytest

from cluster.documents.declaration import audience
from cluster.documents.deploy.version_check import audiences_grown
from tests.documents.conftest import Stage

SOURCE = """
from moot import Command, Document, Principal, Record, Table, anyone, field, on, read

class Pay(Record):
    id: int
    @read.policy
    def is_ann(self, who: Principal) -> bool:
        return who.agent == "ann"
    @read.policy
    def is_ben(self, who: Principal) -> bool:
        return who.agent == "ben"
    {member}

class Staff(Document):
    gate = anyone
    @read.policy
    def is_ann(self, who: Principal) -> bool:
        return who.agent == "ann"
    @read.policy
    def is_ben(self, who: Principal) -> bool:
        return who.agent == "ben"
    {field}
    @on.construct
    def begin(self, ctx: Command) -> None:
        {store}
"""
MARKERS = ["field.private(", "field.public(", "field.visible(is_ann, ", "field.visible(is_ben, "]
PLACES = {
    # The declarations of the record's field and of the document's field, and the statement that stores a record.
    "field": ("pass", "salary: str = MARKER'secret')", "pass"),
    "optional": ("salary: str = MARKER'secret')", "pay: Pay | None = field.public(None)", "self.pay = Pay(1)"),
    "nested": ("salary: str = MARKER'secret')", "pay: dict[str, list[Pay]] = field.public()", "self.pay['a'] = [Pay(1)]"),
    "table": ("salary: str = MARKER'secret')", "pay: Table[Pay] = field.public(key='id')", "self.pay.put(Pay(1))"),
}


@cache
def staff(place, marker):
    member, field, store = (each.replace("MARKER", marker) for each in PLACES[place])
    stage = Stage(SOURCE.format(member=member, field=field, store=store))
    stage.create()
    return stage


def viewers(stage):
    return {who for who in ("ann", "ben", "eve") if "secret" in str(stage.view(who))}


def misjudged(place):
    stages = [staff(place, marker) for marker in MARKERS]
    return [
        (viewers(old), viewers(new))
        for old, new in product(stages, stages)
        if ["salary" in each for each in audiences_grown(old.program, new.program)]
        != [True] * bool(viewers(new) - viewers(old))
    ]


@pytest.mark.parametrize("place", PLACES)
def test_a_field_is_listed_exactly_if_it_gains_a_viewer(place):
    assert misjudged(place) == []


def test_a_planted_bug_that_ignores_containers_is_found(monkeypatch):
    monkeypatch.setattr(audience, "value_types", lambda kind: [])
    assert misjudged("table")


def test_a_rename_and_an_opened_gate_are_listed():
    hidden = SOURCE.format(member="pass", field="pin: str = field.private('')", store="pass")
    gated = hidden.replace("gate = anyone", "@read.gate\n    def enter(self, who: Principal) -> bool:\n        return False")
    renamed = hidden.replace("pin: str = field.private('')", "code: str = field.public('', was='pin')")
    field, gate = audiences_grown(Stage(gated).program, Stage(renamed).program)
    assert "the audience of code grows: it was private, and becomes public" in field
    assert "the gate admits anyone" in gate
    assert audiences_grown(Stage(hidden).program, Stage(gated).program) == []
