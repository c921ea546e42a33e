"""Tests that the simulated object store exercises every failure mode and never loses an acknowledged object."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from types import SimpleNamespace

import pytest

from chaos.sim.randomness import Streams
from chaos.sim.run import run
from chaos.sim.scenario import draw
from chaos.sim.store import ArchivePlan, Bucket, SimulatedStore
from cluster.errors import Unavailable
from cluster.node.archive.object_store import Created
from cluster.node.core.archiving.config import ArchiveConfig

pytestmark = pytest.mark.slow

ENDING = ArchivePlan(ArchiveConfig(every_ms=100.0), 20.0, 0.1, ((500.0, 1_500.0),), restored=True, outlived=True, late=True)
"""At the end, a machine that was off for a while goes on alone, and the archive is restored. Nodes keep as much for it as they
need to.
"""


def insist(store: SimulatedStore, name: str, body: bytes) -> Created:
    for _ in range(100):
        try:
            return store.create(name, body)
        except Unavailable:
            continue
    raise AssertionError("the store never answers")


def test_acknowledged_objects_are_stored() -> None:
    told: dict[str, bytes] = {}
    world = SimpleNamespace(
        streams=Streams(1),
        scenario=SimpleNamespace(archive=ArchivePlan(ArchiveConfig(), 1.0, 0.7, ((0.0, 50.0),), False, False)),
        archived=told.__setitem__,
        marks=Counter(),
        began_ms=1_000.0,
        now_ms=1_049.0,
    )
    bucket = Bucket(world)  # type: ignore[arg-type]
    store = SimulatedStore(bucket)
    with pytest.raises(Unavailable, match="away"):
        store.create("log/0", b"0")
    world.now_ms = 1_050.0
    outcomes = {insist(store, f"log/{number}", str(number).encode()) for number in range(200)}
    assert outcomes == {Created.NEW, Created.THERE}, "some answers are lost, and the object is found at the next attempt"
    assert insist(store, "log/7", b"another") is Created.OTHER
    bucket.healed = True
    assert {name: store.read(name) for name in store.names("log/")} == told == {f"log/{n}": str(n).encode() for n in range(200)}
    assert world.marks.keys() == {"archive_names_taken", "archive_answers_lost"}


def test_a_new_cluster_has_every_document_of_a_lost_one() -> None:
    outcome = run(replace(draw(62), faults=(), archive=ENDING))
    assert not outcome.failed, outcome.violation
    assert outcome.marks["archive_lines_begun"] == outcome.marks["archives_restored"] == 1
    assert outcome.marks["moments_compared"]
    assert outcome.marks["archive_survivors"], "the last machine had been off for a while"
