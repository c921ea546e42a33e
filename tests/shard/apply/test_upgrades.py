"""Tests of the upgrades that a leader proposes, for every combination of what it knows, and of retries across upgrades."""

from __future__ import annotations

from itertools import product, takewhile
from unittest.mock import Mock

import pytest

from cluster.errors import ApplyHalted, CodeMissing
from cluster.foundation.session.table import Answer
from cluster.shard.apply.upgrades import QUORUM_WAIT_MS, Upgrades, spelt_otherwise
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code import deployments, unlisted_code
from cluster.shard.model.code.compilations import Compilations
from cluster.shard.model.code.deployments import Deployment, Space
from cluster.shard.model.code.routes import Route
from cluster.shard.model.entries import SEMANTICS
from cluster.shard.system.program import bundle_hash
from tests.shard.parts import TALLY, with_tally

FIRST, SECOND, THIRD = b"tally 1", b"tally 2", b"tally 3"


class Leader:
    """A shard whose document runs `FIRST`, in a space with these deployments. A quorum has compiled the code in `ready`."""

    def __init__(self, *bundles: bytes) -> None:
        self.parts = parts = with_tally()
        for each in bundles:
            parts.store_code(each)
        self.codes = [bundle_hash(each) for each in bundles]
        deployed = tuple(Deployment(bundle_hash(each), int(each.split()[1]), "", 1) for each in bundles)
        self.space = Space("tally", self.codes[-1], len(bundles), "", 1, deployed)
        parts.metadata.absorb(ClusterMetadata(2, None, (self.space,)))
        self.live, self.ready, self.now_ms = parts.live("a"), set(self.codes), 5.0
        self.upgrades = Upgrades(parts.metadata, parts.programs, lambda code: code in self.ready, lambda: self.now_ms)

    def check_proposes(self, path: list[bytes]) -> None:
        upgrades, live, target = self.upgrades, self.live, [TALLY, *path][-1]
        for _ in range(2):
            assert (upgrades.due(live), upgrades.code_of(live)) == (bool(path), target)
        commands = upgrades.take()
        assert [(each.code_hash, each.sequence, each.acked_through) for each in commands] == [(code, 0, 0) for code in path]
        for command in commands:
            self.parts.apply(command)
            upgrades.on_concluded(command)
            assert (live.upgraded_index, live.upgrade_failed) == (live.index, 0)
        assert (live.code_hash, upgrades.due(live)) == (target, False)

    def check_waits(self) -> None:
        assert (self.upgrades.is_next(self.live), self.upgrades.code_of(self.live), self.upgrades.take()) == (False, TALLY, [])
        with pytest.raises(CodeMissing):
            self.upgrades.due(self.live)


def test_a_document_is_upgraded_as_far_as_a_quorum_has_compiled() -> None:
    for missing, failed, frozen in product(range(3), [0, 2, 3, 4], ["", "poison"]):
        leader = Leader(FIRST, SECOND, THIRD)
        leader.parts.programs.compilations.arriving.update({code: set() for code in leader.codes})
        leader.ready.remove(leader.codes[missing])
        leader.live.upgrade_failed, leader.live.frozen = failed, frozen
        path = [] if frozen or failed >= 3 else leader.codes[2 if failed else 1 :]
        leader.check_proposes(list(takewhile(leader.ready.__contains__, path)))


@pytest.mark.parametrize("late_ms", [0, 1])
def test_a_leader_waits_for_missing_reports_only_until_a_timeout(late_ms: int) -> None:
    leader = Leader(FIRST, SECOND, b"tally 3 native")
    leader.ready.remove(leader.codes[2])
    for pause_ms in (QUORUM_WAIT_MS - 1, 1 + late_ms):
        leader.check_waits()
        with pytest.raises(CodeMissing):
            leader.upgrades.code_for("tally", "new")
        leader.now_ms += pause_ms
    assert leader.upgrades.code_for("tally", "new") == leader.codes[1]
    leader.check_proposes(leader.codes[1:2])


def test_unlisted_code_rejoins_at_the_first_higher_version_that_keeps_its_fields(monkeypatch: pytest.MonkeyPatch) -> None:
    for failed, lossy in product([0, 1], [(), (2,), (2, 4)]):
        monkeypatch.setattr(unlisted_code, "keeps_values", lambda _, after, lossy=lossy: after.schema()["version"] not in lossy)
        leader = Leader(SECOND, THIRD, b"tally 4")
        leader.live.upgrade_failed = failed
        leader.check_proposes([] if 4 in lossy else leader.codes[-1:] if failed or lossy else leader.codes)


def test_unlisted_code_of_the_latest_version_needs_a_confirmation(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deployments, "DEPLOYMENTS_KEPT_MAX", 2)
    leader = Leader(b"tally 1 b", b"tally 1 c")
    unlisted = leader.parts.metadata.unlisted
    leader.check_waits()
    unlisted.confirm(set(unlisted.doubted))
    leader.check_proposes(leader.codes[1:])
    assert not unlisted.doubted


def test_unlisted_code_is_not_upgraded_before_both_programs_are_compared() -> None:
    leader = Leader(SECOND)
    unlisted, programs, absent = leader.parts.metadata.unlisted, leader.parts.programs, bundle_hash(THIRD)
    space = leader.space.with_deployment(Deployment(absent, 3, "", 1)).with_retry()
    assert [unlisted.target(space, "a", code, programs, directly=True) for code in (TALLY, bytes(32))] == [absent, None]
    assert (unlisted.is_lossless(TALLY, absent), list(programs.compilations.wanted), space.deployments) == (False, [absent], 3)


def test_new_voters_matter_only_while_code_is_wanted() -> None:
    known = Compilations()
    before = known.revision
    assert (known.voters_changed(), known.revision) == (False, before)
    known.want(TALLY)
    assert known.voters_changed()
    assert known.revision > before > 0


def test_a_retry_may_differ_only_if_other_code_may_have_encoded_it() -> None:
    parts = with_tally()
    live = parts.live("a")
    live.epoch, live.upgraded_index = 1_000, 5
    for epoch, index, digest, code in product(
        range(999, 1_002), [4, 5, 6], [b"", b"sum"], [b"\0", bundle_hash(FIRST), b"\xff" * 32]
    ):
        may_differ = spelt_otherwise(live, parts.add("a", 1, code_hash=code), Answer(1, digest, 0, b"", epoch, index))
        assert may_differ == ((epoch, index, digest, code) != (1_000, 6, b"sum", TALLY))
    refused = Answer(1, b"sum", 1, b"", 0, 1)
    assert [spelt_otherwise(parts.live("b"), each, refused) for each in (parts.create("b"), parts.add("b", 1))] == [True, False]


def test_a_discarded_report_is_remembered_until_its_code_is_dropped() -> None:
    known = Compilations()
    known.arriving = {code: {"n1", "n2"} for code in (b"reported", b"other")}
    for node, code in [("n1", b"reported"), ("n2", b"other")]:
        before = known.revision
        assert [known.note_compiled(node, code) for _ in range(2)] == [True, False]
        assert known.revision > before
    known.forget_node("n1")
    assert not known.has("n1", b"reported")
    known.note_compiled("n2", b"reported")
    assert [known.may_have_had(node, b"reported") for node in ("n1", "n2")] == [True, False], "both never had the code at once"
    known.forget_node("n2")
    known.keep([b"other"])
    assert [known.may_have_had("n1", b"reported"), known.may_have_had("n2", b"other")] == [False, True]


def test_after_a_failed_upgrade_unlisted_code_goes_directly_to_the_latest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deployments, "DEPLOYMENTS_KEPT_MAX", 3)
    for failed in (0, 1):
        leader = Leader(b"tally 1 b", SECOND, THIRD)
        leader.live.upgrade_failed = failed
        leader.check_proposes(leader.codes[-1:] if failed else leader.codes)


@pytest.mark.parametrize("error", [CodeMissing, ApplyHalted])
def test_a_rollback_waits_for_the_versions_whose_renames_it_undoes(monkeypatch: pytest.MonkeyPatch, error) -> None:
    leader = Leader(b"tally 0", FIRST)
    metadata = ClusterMetadata(3, None, (leader.space.rolled_back("", 2, returns=True),), protocol=SEMANTICS)
    leader.parts.metadata.absorb(metadata)
    with monkeypatch.context() as patch:
        patch.setattr(Route, "renames", Mock(side_effect=error("unavailable")))
        if error is CodeMissing:
            leader.check_waits()
        else:
            leader.check_proposes([])
    leader.check_proposes(leader.codes[:1])
