"""Tests for the role cells of the privacy matrix: each entry point follows the organization, or is rejected at deployment."""

import random
import re
from itertools import groupby

import pytest

from chaos.privacy.matrix import Matrix
from chaos.privacy.roles.cells import sampled_cells
from chaos.privacy.roles.guards import GUARDS, SPELLINGS
from chaos.privacy.roles.probes import PROBES
from chaos.privacy.roles.rejected import REJECTED
from cluster.documents.api.remote_policies import RemotePolicy
from cluster.documents.deploy.remote_policies.entry_points import ENTRY_POINTS, Attended, Unattended
from cluster.errors import InvalidBundle
from cluster.shard.proposals.batcher import Batcher
from tests.documents.conftest import deployed
from tests.seeds import extended, first_seed


def one_history_each(cells):
    """One cell for each probe of each guard. The histories take turns."""
    groups = [list(group) for _, group in groupby(cells, lambda cell: (cell.guard, cell.probe))]
    return [group[place % len(group)] for place, group in enumerate(groups, first_seed())]


@pytest.mark.slow
@pytest.mark.parametrize("histories", ["one", extended("others")])
def test_access_follows_the_organization(histories):
    matrix = Matrix(first_seed())
    cells = sampled_cells(random.Random(matrix.seed))
    in_ci = one_history_each(cells)
    matrix.run_revocations(in_ci if histories == "one" else [cell for cell in cells if cell not in in_ci])
    assert not matrix.failures, (
        f"moot chaos privacy --seed {matrix.seed} --case '{matrix.failures[0].case}'\n{matrix.failures[0]}"
    )


@pytest.mark.parametrize("name", REJECTED)
def test_deployment_rejects_a_use_that_never_has_a_verdict(name):
    guard = REJECTED[name]
    source = guard.source(random.Random(first_seed()).choice(list(SPELLINGS)))
    with pytest.raises(InvalidBundle) as rejection:
        deployed(source, "document:Subject")
    instead = ENTRY_POINTS[guard.entry_point].instead
    for finding in str(rejection.value).splitlines():
        assert re.fullmatch(rf"document.py:\d\d+: role: {re.escape(guard.entry_point)} .*; {re.escape(instead)}", finding)


@pytest.mark.parametrize(("kind", "guards"), [(Attended, GUARDS), (Unattended, REJECTED)])
def test_every_entry_point_has_a_case(kind, guards):
    assert {guard.entry_point for guard in guards.values()} == {
        n for n, entry in ENTRY_POINTS.items() if isinstance(entry, kind)
    }


def test_every_probe_is_used():
    assert {probe for guard in GUARDS.values() for probe in guard.probes} == PROBES.keys()


def test_a_missing_verdict_that_counts_as_a_denial_is_detected(monkeypatch):
    monkeypatch.setattr(
        RemotePolicy, "admits", lambda role, document, who: document._moot_caller.verdicts.get(role.source(document), False)
    )
    matrix = Matrix(1)
    matrix.run_named("role in field policy/*/read/cut off")
    assert [(failure.case.spelling, failure.checker) for failure in matrix.failures] == [("not is_banned", "revocation")]


@pytest.mark.parametrize("history", ["expelled", "failing", "dissolved"])
def test_an_abstention_that_counts_as_a_denial_is_detected(monkeypatch, history):
    monkeypatch.setattr(RemotePolicy, "admits", lambda role, document, who: verdict_of(role, document, who) is True)
    matrix = Matrix(1)
    matrix.run_named(f"role in message/*/write/{history}")
    assert [(failure.case.spelling, failure.checker) for failure in matrix.failures] == [("not is_banned", "revocation")]


def verdict_of(role, document, who):
    return document._moot_caller.verdict_of(who, role.source(document))


def test_a_key_that_can_be_taken_is_detected(monkeypatch):
    monkeypatch.setattr(Batcher, "_pins_to_unused_keys", lambda batcher, commands: {})
    matrix = Matrix(1)
    matrix.run_named("role in gate/*/read/dissolved")
    assert [failure.checker for failure in matrix.failures] == ["revocation"] * len(SPELLINGS)
