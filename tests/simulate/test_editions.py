"""Tests that programs of earlier releases keep their results in the test kit and in `moot dev`, and that pins are honored."""

from __future__ import annotations

import subprocess
import sys
import warnings
from datetime import timedelta

import pytest

from cluster.errors import EditionWarning, InvalidBundle
from cluster.simulate.importing import load
from cluster.tools.devserver.development_node import DevelopmentNode
from tests.cli.terminal import environment

HEAD = "from datetime import timedelta\nfrom moot import Command, Document, Principal, Record, anyone, field, on, read\n"
LOOKUP = """
class Prices(Document):
    gate = anyone
    @read.view
    def price(self, who: str = "child") -> int:
        return len(who)
"""
MIXIN = """
class Owned:
    @read.policy
    def owns(self, who: Principal) -> bool:
        return who == self.owner
class Card(Record):
    owner: str
    face: str = field.visible(Owned.owns, "ace")
class Hand(Owned, Document):
    gate = anyone
    owner: str = field.private("bob@acme")
    cards: list[Card] = field.public([Card("ann@acme"), Card("bob@acme")])
"""
REDECLARED = """
class Named:
    name: str = field.public("x")
class Shop(Named, Document):
    gate = anyone
    name: str
"""
COPY = """
class Countdown(Document):
    gate = anyone
    seen: list[int] = field.public()
    @on.construct
    def open(self, ctx: Command) -> None:
        ctx.start(self.plan)
    async def plan(self, ctx: Command) -> None:
        numbers = [1, 2]
        ctx.start(self.count, numbers)
        await ctx.sleep(timedelta(seconds=9))
        self.seen.append(sum(numbers))
    async def count(self, ctx: Command, left: list[int]) -> None:
        while left:
            await ctx.sleep(timedelta(seconds=1))
            self.seen.append(left.pop())
"""
SUSPECTED = {
    "lookup": (LOOKUP, {"price": 5}),
    "mixin": (MIXIN, {"cards": [{"owner": "ann@acme", "face": "ace"}, {"owner": "bob@acme"}]}),
    "redeclared": (REDECLARED, {"name": "x"}),
    "copy": (COPY, {"seen": [2, 1, 3]}),
}
"""Correct programs of release 0.3 that a heuristic of 0.4 takes for mistakes, with the view of ann."""
KEYS = """
class Seat(Record):
    row: int
    holder: str = field.private()
class Hall(Document):
    gate = anyone
    @read.view
    def distinct(self) -> bool:
        return str(Seat(1, "ann")) != str(Seat(1, "bob"))
"""


def written(tmp_path, source, edition=""):
    file = tmp_path / "sample.py"
    file.write_text((f'# moot: edition = "{edition}"\n' if edition else "") + HEAD + source)
    return file


def view_of(file):
    """Return the view of ann after a minute, and the warnings."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        document = load(file).simulate()
    document.advance(timedelta(minutes=1))
    assert {each.category for each in caught} <= {EditionWarning}
    return document.visitor("ann@acme").view(), "\n".join(str(each.message) for each in caught)


@pytest.mark.parametrize("case", SUSPECTED)
def test_a_heuristic_rejects_only_code_that_pins_an_edition_with_it(tmp_path, case):
    source, expected = SUSPECTED[case]
    view, warned = view_of(written(tmp_path, source))
    assert (view, warned.startswith("sample.py:")) == (expected, True)
    assert view_of(written(tmp_path, source, "0.3"))[0] == expected
    for edition in ("0.4", "0.5"):
        with pytest.raises(InvalidBundle, match=r"sample.py:\d+: "):
            load(written(tmp_path, source, edition))


@pytest.mark.parametrize(("edition", "distinct"), [("0.3", True), ("0.4", False), ("0.5", False)])
def test_a_pin_decides_the_string_of_a_record(tmp_path, edition, distinct):
    assert view_of(written(tmp_path, KEYS, edition)) == ({"distinct": distinct}, "")


def test_without_a_pin_the_warning_names_the_line_to_add(tmp_path):
    view, warned = view_of(written(tmp_path, KEYS))
    assert view == {"distinct": False}
    assert warned.startswith("sample.py:11: ")
    assert '# moot: edition = "0.3"' in warned


def test_a_warning_does_not_fail_a_test_that_turns_warnings_into_errors(tmp_path):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("error")
        load(written(tmp_path, KEYS)).simulate()
    assert [each.category for each in caught] == [EditionWarning]


@pytest.mark.parametrize(("edition", "format", "warned"), [("0.3", 3, False), ("", 5, True)])
def test_the_development_server_honors_the_pin(tmp_path, edition, format, warned):
    printed = []
    node = DevelopmentNode(written(tmp_path, KEYS, edition), lambda: 1_900_000_000_000, 0, printed.append)
    node.look_at_files()
    assert (node.findings, node._programs["hall"].semantics) == ("", format)
    assert any('# moot: edition = "0.3"' in line for line in printed) == warned
    assert ('add `edition = "0.8"`' in node.pin_advice) == (not edition)


@pytest.mark.slow
def test_pytest_honors_a_project_that_only_pins_its_edition(tmp_path):
    written(tmp_path, KEYS)
    (tmp_path / "pyproject.toml").write_text('[tool.moot]\nedition = "0.3"\n')
    test = "def test_it(simulate):\n    assert simulate('sample.py').visitor('a@b').view()['distinct']\n"
    (tmp_path / "test_sample.py").write_text(test)
    command = [sys.executable, "-m", "pytest", "-p", "cluster.pytest_plugin"]
    done = subprocess.run(command, cwd=tmp_path, env=environment(), capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr
