"""Tests for `moot doc show`, `diff`, `why`, `audit`, `fork` and `repair --dry-run` on an exported file, without a cluster."""

from __future__ import annotations

import json
from datetime import timedelta
from pathlib import Path

import pytest

from cluster.examples.cards import Cards
from cluster.examples.poll import Poll
from cluster.foundation.command_errors import Exit
from cluster.simulate.importing import load
from cluster.tools.admin.history import what_of
from tests.cli.terminal import called


@pytest.fixture(name="home", scope="module")
def home_with_a_history(tmp_path_factory: pytest.TempPathFactory) -> Path:
    home = tmp_path_factory.mktemp("past")
    game = Cards.simulate(by="ann@acme", seed=3)
    ann, ben = game.visitor("ann@acme"), game.visitor("ben@acme")
    ben.sit()
    ann.deal()
    ann.draw()
    ben.draw()
    (home / "table.json").write_text(json.dumps(game.history()))
    game.repair([{"op": "replace", "path": "/turn", "value": 0}], reason="it was stuck")
    (home / "repaired.json").write_text(json.dumps(game.history()))
    poll = Poll.simulate(by="ann@acme", question="?", options=["red", "blue"])
    poll.visitor("ann@acme").vote(option="red")
    (home / "poll.json").write_text(json.dumps(poll.history()))
    poll.repair([{"op": "replace", "path": "/question", "value": "??"}], reason="a typo")
    (home / "repaired_poll.json").write_text(json.dumps(poll.history()))
    poll = Poll.simulate(by="ann@acme", question="?", options=["red", "blue"])
    poll.visitor("ann@acme").vote(option="red")
    poll.visitor("ann@acme").send("close")
    (home / "closed.json").write_text(json.dumps(poll.history()))
    return home


@pytest.mark.slow
def test_show_prints_the_view_of_a_principal_or_the_whole_state(home: Path) -> None:
    seen = called("doc", "show", "table.json", "--at", "3", "--as", "ben@acme", "--json", cwd=home)
    assert seen.code == Exit.DONE, seen.err
    assert seen.json["position"] == {"epoch": 1, "index": 3}
    assert {held["owner"] for held in seen.json["value"]["hands"].values()} == {"ben@acme"}
    assert "stock" not in seen.json["value"]
    whole = called("doc", "show", "table.json", "--json", cwd=home)
    assert len(whole.json["value"]["hands"]) == 12
    assert len(whole.json["value"]["stock"]) == 52 - 11 - 2
    assert "whole state" in called("doc", "show", "table.json", cwd=home).out


def test_diff_and_why_show_changes_and_their_senders(home: Path) -> None:
    changed = called("doc", "diff", "table.json", "--from", "3", "--to", "4", "--as", "ben@acme", "--json", cwd=home)
    assert {each["path"] for each in changed.json["patch"]} == {"/turn", "/counts/ann@acme"}
    causes = called("doc", "why", "table.json", "/turn", "--json", cwd=home).json["causes"]
    assert [(each["sender"], each["channel"], each["after"]) for each in causes[1:]] == [
        ("ann@acme", "draw", 1),
        ("ben@acme", "draw", 2),
    ]
    assert "draw" in called("doc", "why", "table.json", "/turn", cwd=home).out


def test_the_audit_exit_code_shows_whether_a_secret_was_visible(home: Path) -> None:
    audit = ("--who", "ben@acme", "--secret", "2", "--payload", '{"option": "blue"}')
    hidden = called("doc", "audit", "poll.json", *audit, cwd=home)
    assert (hidden.code, "hidden" in hidden.out) == (Exit.DONE, True)
    seen = called("doc", "audit", "closed.json", *audit, "--json", cwd=home)
    assert (seen.code, seen.json["hidden"], seen.json["first"]) == (Exit.NO, False, {"epoch": 1, "index": 3})
    nothing = called("doc", "audit", "table.json", "--who", "ben@acme", "--secret", "4", cwd=home)
    assert nothing.code == Exit.USAGE
    assert "no payload values" in nothing.err


def test_replay_shows_why_commands_failed(tmp_path: Path) -> None:
    (tmp_path / "bell.py").write_text(
        "from datetime import timedelta\nfrom cluster import Command, Document, anyone, on\n"
        "class Bell(Document):\n    gate = anyone\n"
        "    @on.message\n    def wind(self, ctx: Command) -> None:\n"
        "        ctx.after(timedelta(seconds=1), self.ring, id='five')\n"
        "    @on.alarm\n    def ring(self, ctx: Command) -> None:\n        [][5]\n"
    )
    bell = load(tmp_path / "bell.py").simulate(by="ann@acme")
    bell.visitor("ann@acme").wind()
    bell.advance(timedelta(seconds=2))
    (tmp_path / "bell.json").write_text(json.dumps(bell.history()))
    shown = called("doc", "replay", "bell.json", cwd=tmp_path)
    assert shown.code == Exit.DONE, "it fails again as it did"
    assert "1.3, alarm five by system:time@moot" in shown.out
    assert "bell.py, line 10, in ring\n        [][5]\n    IndexError" in shown.out
    (failure,) = called("doc", "replay", "bell.json", "--json", cwd=tmp_path).json["failures"]
    assert failure["error_id"] == json.loads(bell.history()["commands"][-1]["answer"])["error_id"]


def test_fork_is_a_history_that_ends_earlier(home: Path) -> None:
    forked = called("doc", "fork", "table.json", "--at", "3", "--output", "dealt.json", "--json", cwd=home)
    assert forked.json == {
        "document": "cards/document",
        "file": "dealt.json",
        "position": {"epoch": 1, "index": 3},
        "commands": 3,
    }
    assert called("doc", "show", "dealt.json", "--json", cwd=home).json["value"]["turn"] == 0
    assert called("doc", "replay", "dealt.json", "--json", cwd=home).json["equal"]


def test_fork_as_a_principal_has_only_the_view_and_no_commands(home: Path) -> None:
    forked = called("doc", "fork", "table.json", "--as", "ben@acme", "--output", "seen.json", "--json", cwd=home)
    assert forked.json == {
        "document": "cards/document",
        "file": "seen.json",
        "position": {"epoch": 1, "index": 5},
        "commands": 0,
        "as": "ben@acme",
        "left_out": [],
    }
    seen = called("doc", "show", "seen.json", "--json", cwd=home).json["value"]
    assert {held["owner"] for held in seen["hands"].values()} == {"ben@acme"}
    assert seen["stock"] == []
    nowhere = called("doc", "fork", "table.json", cwd=home)
    assert (nowhere.code, "--output FILE, or --to SPACE/KEY" in nowhere.err) == (Exit.USAGE, True)


def test_a_dry_run_of_a_repair_works_on_a_file(home: Path) -> None:
    patch = '[{"op": "replace", "path": "/turn", "value": 7}]'
    tried = called(
        "doc",
        "repair",
        "table.json",
        "--patch",
        patch,
        "--reason",
        "stuck",
        "--dry-run",
        "--expect-position",
        "1.5",
        "--json",
        cwd=home,
    )
    assert tried.code == Exit.DONE, tried.err
    assert tried.json == {
        "document": "cards/document",
        "position": {"epoch": 1, "index": 5},
        "dry_run": True,
        "patch": json.loads(patch),
    }
    (home / "patch.json").write_text(patch)
    told = called("doc", "repair", "table.json", "--patch", "patch.json", "--reason", "stuck", "--dry-run", cwd=home)
    assert "1 place; nothing was changed" in told.out
    causes = called("doc", "why", "repaired.json", "/turn", cwd=home).out
    assert "repair: it was stuck" in causes
    audit = ("--who", "ben@acme", "--secret", "2", "--payload", '{"option": "blue"}', "--json")
    found = called("doc", "audit", "repaired_poll.json", *audit, cwd=home).json
    assert found["repairs"] == [{"position": {"epoch": 1, "index": 3}, "sender": "operator@test", "reason": "a typo"}]


def test_an_impossible_repair_is_refused_before_the_cluster_is_asked(home: Path) -> None:
    fits = '[{"op": "replace", "path": "/turn", "value": 7}]'
    for patch, reason, more, why in (
        ('[{"op": "replace", "path": "/turn", "value": "x"}]', "why", (), "operation 0"),
        ('[{"op": "replace", "path": "/nothing", "value": 1}]', "why", (), "has no field"),
        (fits, "", (), "requires a reason"),
        (fits, "why", ("--expect-position", "1.1"), "position 1.5"),
        (fits, "why", ("--expect-position", "here"), "is not a position"),
        ("[", "why", (), "not a JSON array"),
        ("nowhere.json", "why", (), "cannot read"),
        ("[]", "why", (), "patch is empty"),
    ):
        refused = called("doc", "repair", "table.json", "--patch", patch, "--reason", reason, "--dry-run", *more, cwd=home)
        assert (refused.code, why in refused.err) == (Exit.USAGE, True), (patch, reason, more, refused.err)


@pytest.mark.slow
def test_missing_positions_and_commands_are_reported(home: Path) -> None:
    for arguments in (
        ("show", "table.json", "--at", "99"),
        ("show", "table.json", "--as", "nobody"),
        ("show", "nowhere.json"),
        ("fork", "nowhere.json", "--to", "cards/copy"),
        ("diff", "table.json", "--from", "1", "--to", "99"),
        ("why", "table.json", "turn"),
        ("fork", "table.json", "--at", "99", "--output", "none.json"),
    ):
        refused = called("doc", *arguments, cwd=home)
        assert refused.code == Exit.USAGE, (arguments, refused.err)
        assert "Traceback" not in refused.err
    (home / "broken.json").write_text("{}")
    assert called("doc", "show", "broken.json", cwd=home).code == Exit.USAGE
    assert not (home / "none.json").exists()


@pytest.mark.parametrize(
    ("kind", "payload", "shown"),
    [
        ("send", '{"text":"hello"}', 'say {"text":"hello"}'),
        ("alarm", '{"alarm":"closing"}', "alarm closing"),
        ("alarm", '{"alarm":"#3.1"}', "alarm set at 3"),
        ("create", "{}", "create"),
        ("deliver", '{"item":[1,2,1],"fence":[1,0],"channel":"take","payload":{"number":3}}', 'take {"number":3}'),
        ("deliver", '{"item":[1,2,1],"fence":[1,0]}', "a message was cancelled"),
        ("sent", '{"item":[1,2,1],"code":1}', "sent at 2: REFUSED"),
        ("sent", '{"item":[1,2,1],"code":-1}', "sent at 2: no such document"),
    ],
)
def test_history_describes_each_command(kind: str, payload: str, shown: str) -> None:
    assert what_of({"kind": kind, "channel": "say", "payload": payload}) == shown
