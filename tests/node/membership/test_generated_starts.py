"""Combines the ways to start a node. Nodes that can authenticate each other never go on serving as two clusters."""

import contextlib
import re

import pytest

from cluster.cli.output import failure_of
from cluster.node.membership.data_directory import FENCED_FILE
from tests.node.membership.founding import comes
from tests.node.membership.starts import ORIGINS, SECURITIES, Machines, generate_plan
from tests.seeds import share

pytestmark = pytest.mark.slow


async def assert_one_cluster(machines, plan):
    with contextlib.suppress(TimeoutError):
        await comes(lambda: not machines.find_splits())
    await machines.settle()  # an election may have hidden a cluster
    assert not machines.find_splits(), f"two clusters serve after {plan}"


@pytest.mark.parametrize("seed", share(range(120), len(SECURITIES)))
async def test_nodes_never_go_on_serving_as_two_clusters(tmp_path, seed):
    plan = generate_plan(seed)
    async with Machines(tmp_path, plan.security) as machines:
        await machines.create(plan.origin)
        await machines.stop(*ORIGINS[plan.origin])
        for start in plan.starts:
            if start.directory == "foreign":
                await machines.create_foreign(start.name)
            if start.directory == "initialized":
                await machines.initialize(start.name)

        survivors = set()
        for start in plan.starts:
            await machines.start(start)
            await machines.settle()
            if start.directory == "own" and start.name in machines.running:
                survivors.add(start.name)
        await assert_one_cluster(machines, plan)

        if len(survivors) > 1:
            await comes(lambda: survivors <= {*machines.ready, *machines.errors})
            assert survivors.isdisjoint(machines.errors), f"a majority of the existing cluster keeps serving after {plan}"
        for start in plan.starts:
            if start.directory == "foreign":
                assert not (tmp_path / "foreign" / start.name / FENCED_FILE).exists(), (
                    f"a healthy member is fenced after {plan}"
                )
            if start.directory != "empty" and (error := machines.errors.get(start.name)):
                advice = f"{error.message} {failure_of(error).next_step}"
                assert not re.search("an empty|wipe", advice), f"{start.name} may have the only copy after {plan}"
                assert (tmp_path / start.directory / start.name / "store" / "CURRENT").exists()
