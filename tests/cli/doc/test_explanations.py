"""Tests how `moot doc replay`, `audit` and `why --denied` explain an exported history."""

from __future__ import annotations

import copy
import json
from types import SimpleNamespace

import pytest

from cluster.cli.doc import roles
from cluster.documents.runtime import Code
from cluster.examples.poll import Poll
from cluster.ids import Position
from tests.cli.printed_rows import rows_in
from tests.cli.terminal import called

NOT_LOGGED = "denied reads and watches are not logged"


@pytest.fixture(scope="module")
def history():
    poll = Poll.simulate(by="ann@acme", question="?", options=["red", "blue"])
    poll.visitor("ann@acme").vote(option="red")
    poll.repair([{"op": "replace", "path": "/question", "value": "??"}], reason="a typo")
    return poll.history()


def printed(history, folder, command, *options):
    (folder / "poll.json").write_text(json.dumps(history))
    return rows_in(called("doc", command, "poll.json", *options, cwd=folder).out)


def test_a_replay_shows_the_logged_and_the_replayed_outcome(history, tmp_path):
    altered = copy.deepcopy(history)
    altered["commands"][1]["code"] = "REFUSED"
    assert printed(altered, tmp_path, "replay")[1:3] == ["position | what | logged | replayed", "1.2 | code | REFUSED | OK"]


def test_an_audit_names_its_alteration_and_the_repairs_that_it_cannot_judge(history, tmp_path):
    lines = printed(history, tmp_path, "audit", "--who", "ben@acme", "--secret", "2", "--payload", '{"option":"blue"}')
    assert lines[0] == 'the payload of command 1.2 was changed from {"option":"red"} to {"option":"blue"}'
    assert "changed by hand at 1.3 by operator@test: a typo" in lines


def test_a_history_without_denials_says_what_it_cannot_show(history, tmp_path, monkeypatch):
    none = "no command in this history was denied"
    assert printed(history, tmp_path, "why", "--denied") == [none, NOT_LOGGED]
    monkeypatch.setattr(roles, "beginning", lambda _: Position(1, 2))
    assert printed(history, tmp_path, "why", "--denied") == [
        none,
        "the history begins at 1.2: nothing older is kept",
        NOT_LOGGED,
    ]


@pytest.mark.parametrize(("verdicts", "explains"), [((True, "abstained"), True), ((True, False), False)])
def test_the_causes_of_an_abstention_are_named_only_if_there_is_one(history, tmp_path, monkeypatch, verdicts, explains):
    row = history["commands"][1]
    consulted = [{"document": "orgs/north", "policy": "is_agent", "verdict": each, "next_step": ""} for each in verdicts]
    denial = SimpleNamespace(position=Position(1, 2), row=row, outcome=SimpleNamespace(code=Code.DENIED))
    monkeypatch.setattr(roles, "denials", lambda _: [denial])
    monkeypatch.setattr(roles, "_denial_row", lambda *_: {**row, "verdicts": consulted})
    assert any("a document abstains if" in line for line in printed(history, tmp_path, "why", "--denied")) is explains
