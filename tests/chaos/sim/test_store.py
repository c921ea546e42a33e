"""Tests that the simulated object store exercises every failure mode and never loses an acknowledged object."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from types import SimpleNamespace

import pytest

from chaos.sim.randomness import Streams
from chaos.sim.store import ArchivePlan, Bucket, SimulatedStore
from cluster.errors import Unavailable
from cluster.node.archive.object_store import Created
from cluster.node.core.archiving.config import ArchiveConfig
from tests.chaos.sim.scenarios import matching, reaching, trimmed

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


@pytest.mark.extended
def test_a_new_cluster_has_every_document_of_a_lost_one() -> None:
    archived = matching(lambda each: each.archive is not None and each.story is None and each.limits.nodes == 3)
    scenarios = (replace(trimmed(each, every=2), faults=(), archive=ENDING) for each in archived)
    outcome = reaching(scenarios, "moments_compared", "archive_survivors")
    assert outcome.marks["archive_lines_begun"] == outcome.marks["archives_restored"] == 1
