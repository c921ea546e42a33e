"""Tests the rounds in which `moot space restore-fields` writes recovered values, and its retries after conflicts."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from cluster.cli.space import restore_fields
from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.errors import PositionMoved
from cluster.ids import Position
from cluster.replay.dropped_values import RecoveredValues
from tests.cli.stub_cluster import StubCluster, returning

CODE = "from moot import Document, anyone\nclass Notes(Document, version={}):\n    gate = anyone\n"
OLD = from_source(CODE.format(1)).encode()
BETWEEN = from_source(CODE.format(2)).encode()
NEW = from_source(CODE.format(3)).encode()
FIRST = RecoveredValues([{"op": "replace", "path": "/a", "value": 1}], "first")
SECOND = RecoveredValues([{"op": "replace", "path": "/b", "value": 2}], "second")
NOTHING = RecoveredValues([])


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    """A cluster with one upgraded document, whose history yields the values in `rounds`. The last ones repeat."""
    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.keys = ["one"]
    bundles = {code_hash(each): each for each in (OLD, BETWEEN, NEW)}
    cluster.answers["GetSpace"] = {"timeline": [{"code_hash": each} for each in bundles]}
    cluster.answers["GetBundle"] = lambda request: {"bundle": bundles[request.code_hash]}
    cluster.answers["RepairDocument"] = {}

    def regained(exported, present, state, programs, renames_of, line_of):
        assert present.code_hash == code_hash(NEW)
        return cluster.rounds.pop(0) if len(cluster.rounds) > 1 else cluster.rounds[0]

    record = SimpleNamespace(code_hash=code_hash(NEW), epoch=1, index=7, upgraded_index=5, state=b"")
    history = SimpleNamespace(unwrap=lambda: {"bundles": [each.hex() for each in bundles]})
    monkeypatch.setattr(restore_fields, "used_record", returning(record))
    monkeypatch.setattr(restore_fields, "best_export", returning(history))
    monkeypatch.setattr(restore_fields, "regained", regained)
    return cluster


@pytest.mark.parametrize(
    ("rounds", "written", "left_out"),
    [
        ([NOTHING], [], {}),
        ([SECOND, FIRST, NOTHING], [SECOND, FIRST], {}),
        ([FIRST, FIRST, NOTHING], [FIRST], {}),
        ([FIRST._replace(left_out=("/tags",)), NOTHING], [FIRST], {"one": "/tags changed since, and keeps its elements"}),
    ],
)
def test_the_losses_of_each_upgrade_are_repaired_once(cluster, rounds, written, left_out):
    cluster.rounds = list(rounds)
    done = cluster.moot("space restore-fields notes --json")
    assert done.json == {"space": "notes", "documents": int(bool(written)), "left_out": left_out}
    assert [RecoveredValues(json.loads(each.patch), each.reason) for each in cluster.asked("RepairDocument")] == written


def test_a_run_without_effect_says_that_the_field_must_be_deployed(cluster):
    cluster.rounds = [NOTHING]
    assert "deploy it first" in cluster.moot("space restore-fields notes").out


def test_renames_are_followed_through_every_version_since_the_history_began(cluster):
    cluster.rounds = [NOTHING]
    cluster.moot("space restore-fields notes")
    assert code_hash(BETWEEN) in [each.code_hash for each in cluster.asked("GetBundle")]


def test_a_document_that_keeps_changing_is_given_up(cluster):
    cluster.rounds = [FIRST] * (restore_fields.ATTEMPTS + 1) + [NOTHING]
    cluster.answers["RepairDocument"] = PositionMoved("it has moved on", current=Position(1, 8))
    assert cluster.moot("space restore-fields notes --json").json["left_out"] == {"one": "it has moved on"}
    assert len(cluster.asked("RepairDocument")) == restore_fields.ATTEMPTS
