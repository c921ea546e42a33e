"""Tests for `moot chaos days --live`: clients write continuously, and no write is lost, duplicated or reordered.

Write pauses are printed but not asserted, because their duration depends on the machine.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.live.days import run_story
from chaos.live.processes import LiveCluster
from chaos.live.viewer_workload import TALLY, ViewerWorkload
from chaos.live.viewers import KEY, SPACE
from chaos.sim.days import MembershipScenario


@pytest.mark.parametrize("story", [MembershipScenario.ROLL, MembershipScenario.ZONE], ids=lambda story: story.value)
@pytest.mark.extended
async def test_no_acknowledged_write_is_lost_duplicated_or_reordered(story: MembershipScenario, folder: Path) -> None:
    """test_joining and test_placement cover the other stories."""
    found = await run_story(story, folder)
    assert found.share > 0, "some writes were acknowledged"
    print(f"\n  {story.value}: no write for {found.pause_ms:.0f} ms at worst, some in {found.share:.1%} of 100 ms")


@pytest.mark.extended
async def test_every_viewer_of_a_crowd_is_shown_the_last_message(live: LiveCluster) -> None:
    """The load of `--minutes`, which uses the same cluster for an hour."""
    await live.deploy(SPACE, TALLY)
    async with ViewerWorkload(live, 12, {KEY: 0.2, "steady": 0.1}) as audience:
        await live.freeze(await live.leader_of(SPACE, KEY), 0.5)
        await audience.flows()
        assert await audience.verify() > 0
        assert sum(audience.crowd.at.values()) == 12
