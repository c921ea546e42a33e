"""Tests that a restored backup applies the logged verdicts, and grants nothing because of them."""

from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.archiving.store import Store
from tests.node.core.roles.help_desk import AGENT, TICKETS, HelpDesk
from tests.node.restore.restored import record, restored


def test_a_backup_keeps_the_note_of_a_former_agent_and_denies_her():
    desk = HelpDesk(core=CoreConfig(archive=ArchiveConfig(every_ms=100)), cluster_id=bytes(range(16)))
    store = Store(desk.world)
    store.run(1_000)
    desk.send(AGENT, "note", text="first")
    desk.employ()
    desk.send(AGENT, "note", text="second")
    store.run(1_000)
    before = record(desk.world, desk.ticket, TICKETS)
    assert b"first" in before.state

    desk.world = restored(store, cluster_id=b"another", loader=lambda node: AnyLoader(None))
    desk.client = desk.world.client()
    assert record(desk.world, desk.ticket, TICKETS) == before
    assert desk.read(AGENT) == "PERMISSION_DENIED"
    desk.employ(AGENT)
    assert desk.read(AGENT)["notes"] == "first"
