"""Tests for deployment plans on the command line."""

from __future__ import annotations

import json
from pathlib import Path
from textwrap import indent
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.cli.output import failure_of
from cluster.cli.space.check import print_differences, say_doubts
from cluster.cli.space.deploy import plan_of
from cluster.documents.deploy.bundle import code_hash, from_path, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import InvalidBundle, OutcomeUnknown, PermissionDenied, UnknownSpace
from cluster.foundation.command_errors import CommandFailed, Exit, Unreachable
from cluster.replay.shadow import ShadowResult
from tests.cli.plans import answering, planned
from tests.cli.scripted import ScriptedNode, typed
from tests.cli.stub_cluster import StubCluster
from tests.cli.terminal import called


@pytest.mark.parametrize(
    ("typed", "plan"),
    [
        ("all", {}),
        ("keys a,b", {"keys": ["a", "b"]}),
        (" keys  a b, c ", {"keys": ["a", "b", "c"]}),
        ("prefix team-", {"prefix": "team-"}),
        ("percent 10", {"percent": 10}),
        ("percent 0", {"percent": 0}),
    ],
)
def test_a_plan_is_read(typed: str, plan: dict[str, Any]) -> None:
    assert plan_of(typed) == plan


@pytest.mark.parametrize(
    "typed", ["", "some", "keys", "percent", "percent 101", "percent -1", "percent ten", "prefix", "all 5"]
)
def test_a_wrong_plan_is_refused_before_anything_is_sent(typed: str) -> None:
    with pytest.raises(CommandFailed) as failed:
        plan_of(typed)
    assert (failed.value.code, failed.value.state) == (Exit.USAGE, "nothing was deployed")


def test_a_check_prints_the_whole_reason_once(capsys: pytest.CaptureFixture[str]) -> None:
    reason = f"  note.py, line 9, in split\n    {'self.words = ' * 12}before.title.split()\nAttributeError: no field 'title'"
    found = [ShadowResult("note/a"), ShadowResult("note/b")]
    for one in found:
        one.note("1.4", "upgrade", "", "", reason, reason)
    print_differences(found, {}, [])
    shown = capsys.readouterr().out
    assert shown.count(indent(reason, "    ")) == 1
    assert "note/a at 1.4, note/b at 1.4:" in shown


def test_a_check_counts_all_differences_and_shows_some_of_each_kind(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    found = ShadowResult("tally/one")
    for index in range(1, 101):
        found.note(f"1.{index}", "answer", "add", str(index), str(-index))
    found.note("1.101", "outcome", "add", "OK", "FAILED", "ValueError: broken")
    print_differences([found], {}, [])
    lines = capsys.readouterr().out.splitlines()
    assert lines[1].split() == ["tally/one", "0", "1", "100"]
    assert lines[4].split() == ["tally/one", "1.101", "outcome", "add", "OK", "FAILED"]
    assert "    ValueError: broken" in lines
    assert lines[-1] == "and 71 more: --json has them all"
    found.counts["answer"] += 5
    print_differences([found], {}, [])
    assert "and 76 more: --json has 100 of each document" in capsys.readouterr().out


def test_a_check_distinguishes_what_a_deployment_changes_and_what_it_does_not(capsys: pytest.CaptureFixture[str]) -> None:
    found = ShadowResult("till/one")
    found.note("1.3", "effect", "total", "4", "8")
    found.note("1.3", "state", "name", '"till"', '"TILL"')
    print_differences([found], {}, [])
    changed, heading, unchanged = capsys.readouterr().out.partition("Deploying it does not change them:\n")
    assert "TILL" in changed
    assert heading
    assert unchanged.splitlines()[1].split() == ["till/one", "1.3", "effect", "total", "4", "8"]


def test_a_refusal_names_the_command_that_explains_it(tmp_path: Path) -> None:
    refused = failure_of(
        InvalidBundle("note.py:3: global: global variables cannot be assigned; declare a field", first="global")
    )
    assert refused.next_step == "see an example: moot space explain global"
    explained = called("space", "explain", "global", cwd=tmp_path)
    assert explained.code == Exit.DONE
    assert "global count" in explained.out
    assert "self.count += 1" in explained.out
    assert called("space", "explain", "global", "--json", cwd=tmp_path).json["code"] == "global"


def test_a_project_in_typescript_gets_examples_in_typescript(tmp_path: Path) -> None:
    elsewhere = called("space", "explain", "upgrade", cwd=tmp_path).out
    assert ("@on.upgrade" in elsewhere, "note.upgrade(1" in elsewhere) == (True, True)
    (tmp_path / "package.json").write_text('{"moot": {"document": "note.ts"}}')
    within = called("space", "explain", "upgrade", cwd=tmp_path).out
    assert ("@on.upgrade" in within, "note.upgrade(1" in within) == (False, True)
    assert "@on." not in called("space", "explain", cwd=tmp_path).out


def test_a_missing_or_unknown_code_lists_the_valid_codes(tmp_path: Path) -> None:
    wrong = called("space", "explain", "globals", cwd=tmp_path)
    assert (wrong.code, "moot space explain" in wrong.err) == (Exit.USAGE, True)
    assert "stored-twice" in called("space", "explain", cwd=tmp_path).out


@pytest.mark.parametrize("command", ["space deploy note note.py", "deploy note.py"])
@pytest.mark.parametrize(("kind", "flag"), [("access", "--force"), ("fields", "--drop-fields")])
@pytest.mark.parametrize(
    ("options", "answer", "runs"),
    [("", None, False), ("--json", True, False), ("", False, False), ("", True, True), ("{flag}", None, True)],
)
def test_an_effect_needs_a_confirmation_or_its_flag(tmp_path, monkeypatch, command, kind, flag, options, answer, runs):
    effect = "note.py:3: something happens to pin"
    checked = {"space": {"name": "note", "code_hash": b"1"}, **planned(**{kind: [effect]})}
    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.answers["DeploySpace"] = checked
    cluster.answers |= dict.fromkeys(("GetSpace", "GetSpaceSettings"), UnknownSpace("no such space"))
    (tmp_path / "note.py").write_text("from cluster import Document, anyone\nclass Note(Document):\n    gate = anyone\n")
    answering(monkeypatch, answer)

    result = cluster.moot(f"{command} {options.format(flag=flag)}")
    assert (result.code, effect in result.out + result.err) == (Exit.DONE if runs else Exit.REFUSED, True)
    assert [each.consent for each in cluster.asked("DeploySpace") if not each.check_only] == [checked["plan"]["digest"]] * runs


def test_a_warning_does_not_stop_a_script(tmp_path, monkeypatch):
    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.answers["DeploySpace"] = {"space": {"name": "note", "code_hash": b"1"}, "warnings": ["clients read title"]}
    (tmp_path / "note.py").write_text("from cluster import Document, anyone\nclass Note(Document):\n    gate = anyone\n")
    warned = cluster.moot("space deploy note note.py")
    assert (warned.code, "clients read title" in warned.out) == (Exit.DONE, True)


async def test_a_space_shows_records_and_enums_and_counts_documents_once_after_a_rollback(
    node: ScriptedNode, tmp_path: Path
) -> None:
    source = (
        "import enum\nfrom cluster import Command, Document, Record, anyone, field, on\n"
        "class Suit(enum.Enum):\n    CLUBS = 'clubs'\n    HEARTS = 'hearts'\n"
        "class Card(Record):\n    suit: Suit\n    rank: int = 7\n    marks: int = field.private(0)\n"
        "class Game(Document, version=1):\n    gate = anyone\n    cards: list[Card] = field.public()\n"
        "    @on.message\n    def play(self, ctx: Command, suit: Suit) -> None:\n        self.cards.append(Card(suit))\n"
    )
    schema = json.dumps(BundleLoader().load(from_source(source).encode()).schema()).encode()
    first, second = ({"code_hash": code, "version": version} for version, code in enumerate((b"1", b"2"), 1))
    node.answers["GetSpace"] = [
        {
            "space": {"name": "game"},
            "schema": schema,
            "timeline": [first, {**second, "withdrawn": True}, first],
            "documents": [{"code_hash": b"1", "documents": 1}],
        }
    ]
    told = await typed(node, tmp_path, "space", "show", "game", "--json")
    assert [each["documents_in_memory"] for each in told.json["versions"]] == [0, 0, 1]
    shown = (await typed(node, tmp_path, "space", "show", "game")).out
    assert shown.count('suit: "clubs" | "hearts"') == 2, shown
    assert "rank?: integer, marks?: integer (private)" in shown


@pytest.mark.slow
async def test_a_check_names_links_and_messages_of_other_spaces_that_would_not_arrive(
    node: ScriptedNode, tmp_path: Path
) -> None:
    head = "from cluster import Command, Document, anyone, link, on, read\nclass Person(Document):\n    gate = anyone\n"
    export = "    @read.export\n    def card(self) -> str:\n        return ''\n"
    export += "    @on.message\n    def hear(self, ctx: Command) -> None:\n        pass\n"
    room = "class Room(Document):\n    gate = anyone\n    host = link(Person.card, key=lambda self: 'ann')\n"
    room += "    @on.message\n    def call(self, ctx: Command) -> None:\n        ctx.send(Person.hear, 'ann')\n"
    (tmp_path / "person.py").write_text(head)
    node.answers["DeploySpace"] = [{"space": {"name": "person", "code_hash": b"1"}}]
    node.answers["ListSpaces"] = [{"spaces": [{"name": "rooms", "code_hash": b"2"}]}]
    node.answers["GetBundle"] = [{"bundle": from_source(head + export + room, entry="document:Room").encode()}]
    node.answers["GetSpace"] = [UnknownSpace("no such space")]
    told = await typed(node, tmp_path, "space", "deploy", "person", "person.py", "--check", "--json")
    assert (told.code, told.json["differs"]) == (Exit.NO, True), told.err
    assert [(each["space"], each["link"], each["why"]) for each in told.json["links_broken"]] == [
        ("rooms", "host", "person does not export card")
    ]
    shown = await typed(node, tmp_path, "space", "deploy", "person", "person.py", "--check")
    broken = (
        "rooms: host gets no value from person.card with this code: person does not export card",
        "rooms: person.hear may reject the message: person has no message hear",
    )
    assert all(line in shown.out for line in broken), shown.out
    node.answers["DeploySpace"] = [{"space": {"name": "person", "code_hash": b"1"}, "changed": True}]
    deployed = await typed(node, tmp_path, "space", "deploy", "person", "person.py")
    assert deployed.code == Exit.DONE
    assert all(line in deployed.out for line in broken), deployed.out
    assert [each["message"] for each in told.json["messages_broken"]] == ["person.hear"]


@pytest.mark.parametrize("name", ["game.py", "game"])
async def test_a_refusal_names_classes_as_they_can_be_typed(node: ScriptedNode, tmp_path: Path, name: str) -> None:
    file = tmp_path / "tests" / name / ("" if name.endswith(".py") else "__init__.py")
    file.parent.mkdir(parents=True)
    classes = "".join(f"class {each}(Document):\n    gate = anyone\n" for each in ("Table", "Chair"))
    file.write_text(f"from cluster import Document, anyone\n{classes}")
    node.answers["GetSpace"] = [UnknownSpace("no such space")]
    told = await typed(node, tmp_path, "space", "deploy", "game", f"tests/{name}")
    assert f"deploy tests/{name}:Table or tests/{name}:Chair" in told.err, told.err
    node.answers["DeploySpace"] = [{"space": {"name": "game", "code_hash": b"1"}, "changed": True}]
    assert (await typed(node, tmp_path, "space", "deploy", "game", f"tests/{name}:Table")).code == Exit.DONE


async def test_owners_check_their_code_without_seeing_that_of_other_spaces(node: ScriptedNode, tmp_path: Path) -> None:
    (tmp_path / "note.py").write_text("from cluster import Document, anyone\nclass Note(Document):\n    gate = anyone\n")
    node.answers["DeploySpace"] = [{"space": {"name": "note", "code_hash": b"1"}}]
    node.answers["ListSpaces"] = [PermissionDenied("owen@staff needs the role observer for ListSpaces")]
    node.answers["GetSpace"] = [UnknownSpace("no such space")]
    told = await typed(node, tmp_path, "space", "deploy", "note", "note.py", "--check", "--json")
    assert (told.code, told.json["links_broken"]) == (Exit.DONE, None), told.err
    shown = await typed(node, tmp_path, "space", "deploy", "note", "note.py", "--check")
    assert "links and messages were not checked" in shown.out


async def test_a_first_deployment_names_a_field_that_breaks_stubs(node: ScriptedNode, tmp_path: Path) -> None:
    head = "from moot import Document, anyone, field\nclass Page(Document):\n    gate = anyone\n"
    (tmp_path / "page.py").write_text(head + "    descriptor: str = field.public('')\n")
    node.answers["DeploySpace"] = [{"space": {"name": "page", "code_hash": b"1"}, "changed": True}]
    node.answers["ListSpaces"] = [PermissionDenied("owen@staff needs the role observer for ListSpaces")]
    node.answers["GetSpace"] = [UnknownSpace("no such space")]
    deployed = await typed(node, tmp_path, "space", "deploy", "page", "page.py")
    assert deployed.code == Exit.DONE
    assert "`descriptor` is a name that C++ and Java stubs already use" in deployed.out
    assert 'grpc_names={"descriptor": "..."}' in deployed.out


async def test_a_deployment_names_a_parameter_that_can_never_be_sent(node: ScriptedNode, tmp_path: Path) -> None:
    head = "from cluster import Document, Record, Table, anyone, read\nclass Job(Record):\n    number: int\n"
    view = "    @read.view\n    def size(self, jobs: Table[Job]) -> int:\n        return 1\n"
    (tmp_path / "jobs.py").write_text(head + "class Jobs(Document):\n    gate = anyone\n" + view)
    warning = "jobs.py:7: `size`, parameter jobs: Table[Job] cannot be sent; take a list[Job]"
    node.answers["DeploySpace"] = [{"space": {"name": "jobs", "code_hash": b"1"}, "changed": True}]
    node.answers["ListSpaces"] = [PermissionDenied("owen@staff needs the role observer for ListSpaces")]
    node.answers["GetSpace"] = [UnknownSpace("no such space")]
    deployed = await typed(node, tmp_path, "space", "deploy", "jobs", "jobs.py")
    assert deployed.code == Exit.DONE
    assert warning in deployed.out, deployed.out
    assert (await typed(node, tmp_path, "space", "deploy", "jobs", "jobs.py", "--check", "--json")).json["warnings"] == [
        warning
    ]


@pytest.mark.parametrize("replaced", [False, True])
async def test_a_deployment_with_a_lost_response_is_retried_unless_superseded(
    node: ScriptedNode, tmp_path: Path, replaced: bool
) -> None:
    (tmp_path / "person.py").write_text("from cluster import Document, anyone\nclass Person(Document):\n    gate = anyone\n")
    ours = code_hash(from_path(tmp_path / "person.py").encode())
    newest = {"name": "person", "code_hash": b"newer" if replaced else ours, "deployments": 2}
    answer = {"space": newest, "changed": False}
    node.answers["DeploySpace"] = [answer, OutcomeUnknown(), answer]  # the first one is a check
    node.answers["GetSpace"] = [{"space": newest, "timeline": [{"code_hash": ours}, {"code_hash": newest["code_hash"]}]}]
    node.answers["GetBundle"] = [{"bundle": from_path(tmp_path / "person.py").encode()}]
    deployed = await typed(node, tmp_path, "space", "deploy", "person", "person.py", "--json")
    assert deployed.code == (Exit.UNKNOWN if replaced else Exit.DONE), deployed.err
    assert len(node.asked("DeploySpace")) == (2 if replaced else 3)


def test_a_deployment_has_succeeded_even_if_no_node_answers_afterwards() -> None:
    cluster = Mock(**{"call.side_effect": Unreachable("no node answered", "start one")})
    source = "from moot import Document, anyone\nclass Note(Document):\n    gate = anyone\n"
    say_doubts("note", from_source(source).encode(), cluster)
    assert cluster.call.called
