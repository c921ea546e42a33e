"""Tests for `moot space check`, and for agreeing on an edition with a cluster in which some nodes are older."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import FORMAT, format_of, from_source
from cluster.documents.deploy.old_pins import pin_of_project
from cluster.errors import InvalidBundle, UnknownSpace
from cluster.foundation.command_errors import Exit
from cluster.tools.projects.scaffold import Template
from tests.cli.scripted import typed
from tests.cli.terminal import called

PLAIN = "from moot import Document, anyone\nclass Note(Document):\n    gate = anyone\n"
OLD = """# moot: edition = "0.3"
from moot import Document, Record, Tally, anyone, field, read
class Seat(Record):
    holder: str = field.private("")
class Hall(Document):
    gate = anyone
    sold: Tally = field.private(add=anyone)
    @read.view
    def label(self) -> str:
        return str(Seat())
"""
WHO = "    @read.view\n    def of(self, who: str) -> int:\n        return 0\n"


def checked(tmp_path, source, *flags):
    (tmp_path / "hall.py").write_text(source)
    return called("space", "check", str(tmp_path / "hall.py"), *flags, cwd=tmp_path)


def test_a_check_lists_what_the_newest_edition_changes_fixes_and_rejects(tmp_path):
    found = checked(tmp_path, OLD, "--json")
    assert (found.code, found.json["from"], found.json["rejected"]) == (Exit.NO, "0.3", [])
    (change,) = found.json["changed"]
    assert change.startswith("hall.py:10: from 0.4 on, the string of a record omits its hidden fields")
    assert found.json["fixed"] == ["other documents that add to sold receive its sum"]
    shown = checked(tmp_path, OLD + WHO).out
    assert "it rejects:\n  hall.py:12: signature: callers of the view of could choose `who`" in shown
    assert 'add `edition = "0.8"`' in shown


@pytest.mark.parametrize(("source", "flags"), [(PLAIN, ()), (OLD, ("--edition", "0.3"))])
def test_a_check_succeeds_if_nothing_changes(tmp_path, source, flags):
    assert checked(tmp_path, source, *flags).code == Exit.DONE


@pytest.mark.parametrize("edition", ["0.2", "2021"])
def test_a_check_rejects_an_older_or_unknown_edition(tmp_path, edition):
    assert checked(tmp_path, OLD, "--edition", edition).code == Exit.USAGE


INDEXED = """    @read.export
    def size(self) -> int:
        return 0
class Notes(Aggregate, source=Note.size):
    gate = anyone
    every = measure.index()
"""


@pytest.mark.parametrize("edition", [None, "0.4", "0.5", "0.6", "0.7"])
async def test_a_deployment_warns_if_an_index_limit_can_cancel_work(node, tmp_path, edition):
    pin = f'# moot: edition = "{edition}"\n' if edition else ""
    (tmp_path / "note.py").write_text(f"{pin}from moot import Aggregate, measure, read\n{PLAIN}{INDEXED}")
    node.answers["GetSpace"] = [UnknownSpace()]
    node.answers["DeploySpace"] = [{"space": {"name": "note"}}]
    done = await typed(node, tmp_path, "space", "deploy", "note", "note.py")
    assert (done.code, 'To get the fix, add `edition = "0.7"`' in done.out) == (Exit.DONE, edition in ("0.5", "0.6"))


def too_new():
    return InvalidBundle("release: n2 cannot run it", findings=1, first="release")


async def test_a_new_space_gets_the_latest_edition_that_every_node_has(node, tmp_path):
    (tmp_path / "note.py").write_text(PLAIN)
    node.answers["GetSpace"] = [UnknownSpace()]
    node.answers["DeploySpace"] = [too_new(), too_new(), {"space": {"name": "note"}}]
    done = await typed(node, tmp_path, "space", "deploy", "note", "note.py")
    assert [(format_of(each["bundle"]), each["check_only"]) for each in node.asked("DeploySpace")] == [
        (6, True),
        (5, True),
        (4, True),
        (4, False),
    ]
    assert "runs in edition 0.4 here, but in 0.5 in tests" in done.out


async def test_code_that_needs_a_newer_edition_than_the_nodes_have_is_not_deployed(node, tmp_path):
    (tmp_path / "note.py").write_text(PLAIN.replace("(Document)", "(Document, guests=True)"))
    node.answers["GetSpace"] = [{"space": {"name": "note"}}]
    node.answers["GetBundle"] = [{"bundle": from_source(PLAIN).pinned(3).encode()}]
    node.answers["DeploySpace"] = [too_new()]
    done = await typed(node, tmp_path, "space", "deploy", "note", "note.py")
    assert (done.code, "the code needs edition 0.4" in done.err, "n2" in done.err) == (Exit.REFUSED, True, True)
    assert [each["check_only"] for each in node.asked("DeploySpace")] == [True]


@pytest.mark.parametrize(
    ("template", "language"), [(template, language) for template in Template for language in template.languages]
)
def test_a_new_project_pins_the_newest_edition(tmp_path, template, language, monkeypatch):
    monkeypatch.chdir(tmp_path)
    made = called("new", "fresh", "--template", template, "--lang", language, cwd=tmp_path)
    assert (made.code, pin_of_project(tmp_path / "fresh")) == (Exit.DONE, FORMAT), made.err
