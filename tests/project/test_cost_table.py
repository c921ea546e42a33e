"""Checks that the table of `tests/costs` is complete, and agrees with the manual."""

from pathlib import Path

from cluster.shard.proposals.leader_tasks import LEADER_TASKS
from cluster.v1 import admin_pb2
from tests.costs.table import TABLE, UNMEASURED


def test_every_leader_task_and_admin_method_has_a_row():
    methods = admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods_by_name
    measured = {each for row in TABLE for each in row.covers}
    unmeasured = {each for names in UNMEASURED.values() for each in names}
    assert measured ^ unmeasured == {*LEADER_TASKS, *methods}, "state the expected cost in tests/costs/table.py"


def test_the_manual_lists_the_costs_that_grow_with_a_shard():
    page = (Path(__file__).parents[2] / "docs/sizes.md").read_text()
    section = page.partition("## Costs that grow with a shard")[2].partition("\n## ")[0]
    _, *listed = [line.split("|")[1].strip().lower() for line in section.splitlines() if line.startswith("| ")]
    assert sorted(listed) == sorted(row.name for row in TABLE if row.cost.kind == "shard"), "operators plan with this list"
