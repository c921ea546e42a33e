"""Tests which states `moot doc repair` and `fork` write, and that they report the alarms that they leave behind."""

from __future__ import annotations

import base64
import json

import pytest

from cluster.cli.doc import fork, repair
from cluster.documents.execution.copied_state import alarms_in, disarm
from cluster.errors import DocumentExists
from cluster.foundation.command_errors import Exit
from cluster.replay.timeline import at
from cluster.simulate.importing import load
from cluster.tools.transfer import restoring
from tests.cli.printed_rows import rows_in
from tests.cli.stub_cluster import StubCluster, returning

AT = {"epoch": 1, "index": 7}
PATCH = '[{"op":"replace","path":"/count","value":7}]'
LEFT_BEHIND = "left behind: 1 alarm of that state; to restore alarms too, use --with-alarms"
TIMER = """
from datetime import timedelta
from moot import Command, Document, Identity, anyone, field, on

class Timer(Document):
    gate = anyone
    count: int = field.public(0)

    @on.message
    def toggle(self, ctx: Command) -> None:
        self.count += 1
        if not ctx.cancel(self.ring):
            ctx.after(timedelta(hours=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        pass
"""
IDENTIFY = """
    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        pass
"""


def history_of(source, folder):
    """The history of a timer that has an alarm only at index 2."""
    file = folder / "timer.py"
    file.write_text(source)
    timer = load(file).simulate()
    ann = timer.visitor("ann@acme")
    ann.toggle()
    ann.toggle()
    return timer.history()


@pytest.fixture(scope="module")
def history(tmp_path_factory):
    return history_of(TIMER, tmp_path_factory.mktemp("timer"))


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.answers["RepairDocument"] = {"position": AT}
    cluster.answers["RestoreDocument"] = lambda request: {"position": AT, "with_alarms": request.with_alarms}
    return cluster


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (f"repair timer/a --patch {PATCH} --like timer/b --reason r", "--patch, --like and --back-to are mutually exclusive"),
        (f"repair timer/a --patch {PATCH} --with-alarms --reason r", "--with-alarms requires --back-to or --like"),
        ("repair timer/a --patch [, --reason r", "the patch is not a JSON array of operations: "),
        ("fork timer/a --output a.json --with-alarms", "--with-alarms requires --to, and excludes --as"),
        ("fork timer/a --to timer/b --as ann@acme --with-alarms", "--with-alarms requires --to, and excludes --as"),
        ("fork timer/a --to timer/b --with-alarms --without-alarms", "--with-alarms and --without-alarms are mutually"),
    ],
)
def test_contradictory_or_malformed_options_are_refused(cluster, words, message):
    done = cluster.moot(f"doc {words} --json")
    assert done.code == Exit.USAGE
    assert done.json["error"]["message"].startswith(message)


def test_a_repair_carries_the_expected_position(cluster):
    done = cluster.moot(f"doc repair timer/a --patch {PATCH} --reason typo --expect-position 1.6 --json")
    assert done.json == {"document": "timer/a", "position": AT, "operations": 1, "thawed": False}
    (request,) = cluster.asked("RepairDocument")
    assert (json.loads(request.patch), request.expected.epoch, request.expected.index) == (json.loads(PATCH), 1, 6)


def test_going_back_leaves_alarms_behind_and_a_dry_run_says_what_would_change(cluster, history, monkeypatch):
    _, current = at(history, 3, 1)
    monkeypatch.setattr(repair, "exported_state", returning(history))
    cluster.answers["GetBundle"] = {"bundle": base64.b64decode(history["bundles"][current.code_hash.hex()])}
    state = {"position": {"epoch": 1, "index": 3}, "code_hash": current.code_hash, "state": current.dump()}
    cluster.answers["ExportDocuments"] = {"documents": [state]}
    back = "doc repair timer/a --back-to 2 --reason mistake"

    assert cluster.moot(back, "--dry-run", "--json").json == {
        "document": "timer/a",
        "position": state["position"],
        "dry_run": True,
        "patch": [{"op": "replace", "path": "/count", "value": 1}],
        "alarms_left": 1,
    }
    assert rows_in(cluster.moot(back).out) == ["timer/a repaired at 1.7 | moot doc log timer/a --from 7", LEFT_BEHIND]
    cluster.answers["ExportDocuments"] = {}
    deleted = cluster.moot(back, "--dry-run", "--json").json
    assert deleted == {"document": "timer/a", "dry_run": True, "created": True, "alarms_left": 1}


def test_a_state_that_differs_only_in_its_alarms_is_described_as_such(cluster, history, monkeypatch):
    _, armed = at(history, 2, 1)
    monkeypatch.setattr(repair, "exported_state", returning(history))
    monkeypatch.setattr(restoring, "run_overdue", lambda program, target, state, position, *_: (state, position))
    cluster.answers["GetBundle"] = {"bundle": base64.b64decode(history["bundles"][armed.code_hash.hex()])}
    cluster.answers["ExportDocuments"] = {
        "documents": [{"position": AT, "code_hash": armed.code_hash, "state": disarm(armed.dump())}]
    }
    back = "doc repair timer/a --back-to 2 --reason mistake"
    assert rows_in(cluster.moot(back).out) == ["timer/a already has these fields; nothing was changed", LEFT_BEHIND]
    assert "the alarms of that state would replace" in cluster.moot(back, "--with-alarms", "--dry-run").out


@pytest.mark.parametrize(
    ("options", "warnings"),
    [
        ("--at 2 --without-alarms", [LEFT_BEHIND]),
        ("--at 2 --as ann@acme --without-alarms", [LEFT_BEHIND]),
        ("--at 1", []),
        ("--at 2 --with-alarms", []),
    ],
)
def test_a_fork_warns_of_the_alarms_that_it_lacks(cluster, history, options, warnings):
    (cluster.folder / "timer.json").write_text(json.dumps(history))
    (bundle,) = history["bundles"].values()
    cluster.answers["GetBundle"] = {"bundle": base64.b64decode(bundle)}
    done = cluster.moot(f"doc fork timer.json --to timer/b {options}")
    assert rows_in(done.out) == ["timer/b begins at 1.7 as timer/document was", *warnings], done.err


def test_a_view_is_not_forked_without_the_alarms_that_may_end_access(cluster, history):
    (cluster.folder / "timer.json").write_text(json.dumps(history))
    done = cluster.moot("doc fork timer.json --to timer/b --at 2 --as ann@acme")
    assert (done.code, cluster.asked("RestoreDocument")) == (Exit.USAGE, [])
    assert "may end someone's access" in done.err
    assert "--without-alarms" in done.err


@pytest.mark.parametrize("options", ["", "--as ann@acme"])
def test_a_fork_without_alarms_sends_none(cluster, options):
    history = history_of(TIMER + IDENTIFY, cluster.folder)
    (cluster.folder / "timer.json").write_text(json.dumps(history))
    done = cluster.moot(f"doc fork timer.json --to timer/b --at 2 --without-alarms {options}")
    assert done.code == Exit.DONE, done.err
    (request,) = cluster.asked("RestoreDocument")
    assert alarms_in(request.state) == {}


def test_a_fork_to_an_existing_document_names_it_in_the_next_step(cluster, history, monkeypatch):
    monkeypatch.setattr(fork, "state_of", lambda *_: history)
    (bundle,) = history["bundles"].values()
    cluster.answers["GetBundle"] = {"bundle": base64.b64decode(bundle)}
    cluster.answers["ListFailures"] = {}
    cluster.answers["RestoreDocument"] = DocumentExists("timer/ab already exists")
    done = cluster.moot("doc fork timer/a --to timer/ab --json")
    assert done.json["error"]["next"] == "read it: moot doc read timer/ab"


def test_a_fork_counts_the_failures_that_its_state_had(cluster, history, monkeypatch):
    monkeypatch.setattr(fork, "state_of", lambda *_: history)
    (bundle,) = history["bundles"].values()
    cluster.answers["GetBundle"] = {"bundle": base64.b64decode(bundle)}
    cluster.answers["RestoreDocument"] = {"position": {"epoch": 1, "index": 3}}
    cluster.answers["ListFailures"] = {"failures": [{"position": {"epoch": 1, "index": index}} for index in (2, 3)]}
    assert "left behind: 1 failed command," in cluster.moot("doc fork timer/a --to timer/b --at 2").out
