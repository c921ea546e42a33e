"""Moves the members of one cluster to addresses that another cluster still lists. A healthy member is never fenced."""

import random

import pytest

from cluster.node.membership.split_brain import SplitBrainDetector
from tests.node.membership.founding import comes
from tests.node.membership.starts import NAMES, ORIGINS, Machines, Start
from tests.seeds import share

pytestmark = pytest.mark.slow


@pytest.fixture
def claims(monkeypatch):
    """The claims that nodes have judged, as pairs of the sender's and the receiver's cluster ID."""
    judged = []
    check_claim = SplitBrainDetector.check_claim

    def record(detector, introduction):
        if introduction.claim is not None and introduction.claim.serves:
            judged.append((introduction.cluster_id, detector._cluster_id))
        check_claim(detector, introduction)

    monkeypatch.setattr(SplitBrainDetector, "check_claim", record)
    return judged


@pytest.mark.parametrize("seed", share(range(40), 1))
async def test_a_member_keeps_serving_at_an_address_that_another_cluster_lists(tmp_path, claims, seed):
    source = random.Random(seed)
    security = source.choice(("plain", "secrets_file"))
    origins = [source.choice(list(ORIGINS)), source.choice(("grown", "listed"))]
    name = source.choice(list(ORIGINS[origins[0]]))
    former_name = source.choice((name, name, name, *NAMES))

    async with Machines(tmp_path / "a", security) as moving, Machines(tmp_path / "b", security) as listing:
        listing.share_secrets_of(moving)
        for machines, origin in source.sample(list(zip((moving, listing), origins, strict=True)), 2):
            await machines.create(origin)
        await listing.stop(former_name)
        await moving.stop(name)

        moving.ports[name] = listing.ports[former_name]
        await moving.start(Start(name, "own", ORIGINS[origins[0]][name]))
        await comes(
            lambda: moving.errors or listing.errors or (name in moving.ready and any(len(set(each)) > 1 for each in claims))
        )
        assert not moving.errors | listing.errors, f"{name} of a {origins[0]} cluster took the place of {former_name}"

        claims.clear()  # a fenced node judges no further claim
        await comes(lambda: moving.errors or listing.errors or any(len(set(each)) > 1 for each in claims))
        assert not moving.errors | listing.errors, f"{name} of a {origins[0]} cluster took the place of {former_name}"
