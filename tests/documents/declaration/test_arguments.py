"""Tests that deployment rejects an invalid argument of a declaration with its line, its name and a suggested fix."""

from __future__ import annotations

import textwrap

import pytest

from cluster.errors import InvalidBundle
from tests.documents.conftest import loaded

SOURCE = """from cluster import Command, Document, Principal, Record, Table, Tally, anyone, field, latest, on, read
class Row(Record):
    name: str
class Stage(Document):
    gate = anyone
    @read.policy
    def may(self, row: Row, who: Principal) -> bool:
        return True
"""
HANDLER = "def go(self, ctx: Command) -> None:\n    pass"
WRONG = {
    f"@on.message(allow=3)\n{HANDLER}": "allow=3 is invalid: write the name of a @read.policy that takes",
    f"@on.message(allow='anyone')\n{HANDLER}": "allow='anyone' is invalid",
    f"@on.message(allow=may)\n{HANDLER}": r"allow=may is invalid: .* takes \(self, who: Principal\)",
    f"@on.message('go')\n{HANDLER}": "@on.message can only decorate a function, not a str",
    f"@on.http('/go', allow=True)\n{HANDLER}": "allow=True is invalid",
    "@read.http('/go', allow=[])\ndef go(self) -> str:\n    return ''": r"allow=\[\] is invalid",
    "@read.export(to='all')\ndef go(self) -> str:\n    return ''": "to='all' is invalid",
    f"@on.upgrade(since='1')\n{HANDLER}": "since='1' is invalid: write the version that the hook starts from",
    f"@on.upgrade(since=1, record=Principal)\n{HANDLER}": "record=Principal is invalid: write the Record class",
    "rows: Table[Row] = field.public(key=3)": "key=3 is invalid: write the name of a row field",
    "rows: Table[Row] = field.public(index='name')": r"index='name' is invalid: .* index=\(\"name\",\)",
    "rows: Table[Row] = field.public(window=50)": r"window=50 is invalid: write window=latest\(50\)",
    "rows: Table[Row] = field.public(window=latest('50'))": r"latest='50' is invalid: .* such as latest\(50\)",
    "rows: Table[Row] = field.public(window=latest(5, at_most='9'))": "at_most='9' is invalid",
    "rows: Table[Row] = field.visible('public')": "policy='public' is invalid: write the name of a @read.policy",
    "likes: Tally = field.private(add=True)": "add=True is invalid",
    "name: str = field.public('', was=['title'])": r"was=\['title'\] is invalid: .* was=\"name\"",
}


@pytest.mark.parametrize("lines", WRONG)
def test_a_wrong_argument_is_refused_with_its_line_and_the_right_form(lines: str) -> None:
    with pytest.raises(InvalidBundle, match=rf"^document.py:9: load: TypeError: {WRONG[lines]}"):
        loaded(SOURCE + textwrap.indent(lines, "    ") + "\n")


def test_code_of_0_1_0_is_read_as_before() -> None:
    source = SOURCE + textwrap.indent(f"@on.message(allow=3)\n{HANDLER}\n", "    ")
    assert "go" in loaded(source, format=1).declaration.channels
