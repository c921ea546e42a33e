"""Tests for the revocation cells of the privacy matrix: access follows the source of a link in every circumstance."""

from __future__ import annotations

import random

import pytest

from chaos.privacy.matrix import Matrix, matching
from chaos.privacy.revocation.cells import all_cells, covering_cells
from chaos.privacy.revocation.probes import PROBES, Probe
from tests.seeds import first_seed


@pytest.mark.slow
def test_access_follows_the_source() -> None:
    matrix = Matrix(first_seed())
    matrix.run_revocations(covering_cells(random.Random(matrix.seed)))
    assert not matrix.failures, f"moot chaos privacy --seed {matrix.seed} --quick\n{matrix.failures[0]}"


def test_the_covering_set_has_every_probe_in_every_condition() -> None:
    cover = covering_cells(random.Random(1))
    assert {cell[1:3] for cell in cover} == {cell[1:3] for cell in all_cells()}


def test_a_pattern_names_all_four_dimensions() -> None:
    assert [cell.residence for cell in matching("linked gate/read/full/*")] == ["in memory", "evicted", "restarted"]
    assert matching("linked gate/*") == []


def test_a_probe_that_never_succeeds_fails_its_control(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(PROBES, "read", Probe(lambda world, subject, who: lambda secret: False))
    matrix = Matrix(1)
    matrix.run_named("linked gate/read/healthy/in memory")
    assert [failure.checker for failure in matrix.failures] == ["controls"]
