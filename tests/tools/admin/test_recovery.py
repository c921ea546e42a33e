"""Tests for the plan of `moot shards recover`."""

from chaos.sim.bare_admin import run_command
from cluster.tools.admin import recovery
from tests.node.core.archiving.store import started
from tests.node.core.recoveries import command


def test_a_new_timeline_exceeds_every_number_in_the_archive_although_the_clock_is_behind(monkeypatch):
    class WithUnstartedTimeline(recovery.ArchiveSource):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            self.highest_timeline = 70

    monkeypatch.setattr(recovery, "ArchiveSource", WithUnstartedTimeline)
    world, store, _ = started()
    store.run(500)
    for name in ("n2", "n3"):
        world.nodes[name].crash()
    world.run(500)
    plan = run_command(command(world, "n2", "n3", store=store).plan(), store.run)
    assert {each.timeline for each in plan.shards} == {71}
