"""Tests that a client cannot create a deleted document again if its space decides on access to other documents."""

import pytest

from cluster.documents.deploy import bundle
from cluster.foundation.access import Role
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, DocumentId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.shard.apply.forks import ForkOrder
from cluster.shard.archive.names import LOGS
from cluster.shard.model import purge_summary
from cluster.shard.model.purge_summary import marker_of
from cluster.shard.recovery.plan import Origin
from cluster.shard.system import deciders
from tests.documents.conftest import loaded
from tests.node.core.alarm_cluster import AnyLoader, authored
from tests.node.core.archiving.store import Store
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose
from tests.node.core.roles.help_desk import code_of, reason_of
from tests.node.core.roles.teams import ROLE, TEAM
from tests.node.core.tally import session_id
from tests.node.core.world import tallies
from tests.node.restore.restored import restored
from tests.stored_bundles import stored

RETIRED = "KEY_RETIRED"
KEPT_MS = 500
ERASURE = {"reason": "on request"}
SCOPE = """
    gate = anyone

    @read.export
    def row(self) -> Row:
        return Row(self.team)

class Rows(Aggregate, source=Note.row):
    gate = anyone
    found = measure.{}scope="team", allow=Team.is_member)
"""
LINK = """
    members = link(Team.members, key=lambda self: self.team)
    {}

    @read.{}
    def lists(self, who: Principal) -> bool:
        return who in self.members.get([])
"""
USES = {
    "role": (ROLE, {"teams"}),
    "scoped index": (SCOPE.format('index("size", '), {"teams"}),
    "scoped measure": (SCOPE.format("count("), {"teams"}),
    "link in a gate": (LINK.format("", "gate"), {"teams"}),
    "link in a policy": (LINK.format("gate = anyone", "policy"), {"teams"}),
    "link in a view": (LINK.format("gate = anyone", "view"), set()),
    "nothing": ("    gate = anyone\n", set()),
}


class Teams:
    """A node with the team `acme`."""

    def __init__(self, use=ROLE, archive=None):
        core = CoreConfig(tombstones_kept_ms=KEPT_MS, history_ms=KEPT_MS, archive=archive)
        self.world, self.client = authored("teams", code_of("Team", TEAM + use), nodes=1, core=core)
        self.client.deploy("notes", code_of("Note", TEAM + use))
        assert self.call(Kind.CREATE) == ""

    def call(self, kind, channel="", payload=None, **more):
        return reason_of(self.client.insist(kind, "acme", channel, payload, space="teams", **more))

    def decide(self, channel, **request):
        assert self.client.decide(channel, **request).failure is None

    def await_purges(self):
        self.world.run(30_000)


ENDINGS = {
    "client": lambda teams: teams.call(Kind.DELETE),
    "handler": lambda teams: teams.call(Kind.SEND, "leave"),
    "expiry": lambda teams: teams.world.run(25_000),
}


@pytest.mark.parametrize("use", USES)
def test_a_space_decides_through_a_role_a_scope_or_a_link_that_a_policy_reads(use):
    source, spaces = USES[use]
    assert loaded(TEAM + source, entry="document:Note").deciding_spaces == spaces


@pytest.mark.parametrize("ending", ENDINGS)
def test_the_key_stays_retired_after_purges_and_a_restart(ending):
    teams = Teams()
    ENDINGS[ending](teams)
    assert teams.call(Kind.CREATE) == RETIRED

    teams.await_purges()
    teams.world.restart_all()
    teams.world.run_until(teams.world.settled)
    teams.client = teams.world.client()
    assert [teams.call(Kind.READ), teams.call(Kind.CREATE)] == ["DOCUMENT_DELETED", RETIRED]


@pytest.mark.slow
@pytest.mark.parametrize("base_every_ms", [300, 3_600_000], ids=["from a base", "from the log"])
@pytest.mark.parametrize("ending", [(Kind.SEND, "leave"), (Kind.ERASE, "", ERASURE)], ids=["deleted", "erased"])
def test_the_key_stays_retired_after_a_restore_from_the_archive(base_every_ms, ending):
    teams = Teams(archive=ArchiveConfig(every_ms=100, base_every_ms=base_every_ms))
    store = Store(teams.world)
    store.run(500)
    teams.call(*ending)
    store.run(3_000)
    teams.world = restored(
        store,
        cluster_id=b"another",
        loader=lambda node: AnyLoader(),
        core=CoreConfig(tombstones_kept_ms=KEPT_MS, history_ms=KEPT_MS),
    )
    teams.client = teams.world.client()
    teams.await_purges()
    assert teams.call(Kind.CREATE) == RETIRED


@pytest.mark.slow
def test_a_replica_that_is_recovered_from_a_base_remembers_erased_keys():
    core = CoreConfig(tombstones_kept_ms=KEPT_MS, archive=ArchiveConfig(every_ms=100, base_commands=3))
    world, _ = tallies("a", "b", shards=1, registry=True, core=core)
    store, shard = Store(world), world.shard_of("a")
    store.run(1_000)
    world.cut_off("n1")
    store.run(3_000)
    client = world.client("n2")
    assert client.insist(Kind.ERASE, "a", "", ERASURE).failure is None
    while not world.nodes["n2"].core.replicas[shard].cache.purged.erased:
        store.run(1_000)
    before = set(store.names(LOGS))
    for _ in range(5):
        assert client.insist(Kind.SEND, "b", "add", {"amount": 1}).failure is None
        store.run(500)
    lose(world, "n2", "n3")
    for name in before:
        del store.objects[name]

    assert recover(world, "n2", "n3", store=store).shards[-1].origin is Origin.ARCHIVE
    cache = world.nodes["n1"].core.replicas[shard].cache
    assert cache.purged.was_erased(DocumentId("tally", "a"))
    assert cache.floor("tally").epoch == 1


@pytest.mark.slow
def test_a_creation_that_was_purged_before_a_base_does_not_run_again_after_a_restore():
    core = CoreConfig(tombstones_kept_ms=KEPT_MS, archive=ArchiveConfig(every_ms=100, base_every_ms=300))
    world, client = tallies("b", nodes=1, shards=1, core=core)
    store = Store(world)
    once = {"session": session_id(1, world.wall_ms), "sequence": 1}
    client.result(Kind.CREATE, "a", **once)
    client.result(Kind.ERASE, "a", "", ERASURE)
    store.run(3_000)
    client = restored(store, cluster_id=b"another").client()
    assert reason_of(client.insist(Kind.CREATE, "a", **once)) == "OUTCOME_UNKNOWN"


def test_a_space_that_decides_for_nobody_purges_and_reuses_its_keys():
    teams = Teams(USES["nothing"][0])
    teams.call(Kind.DELETE)
    assert teams.call(Kind.CREATE) == ""
    teams.call(Kind.DELETE)
    teams.await_purges()
    assert teams.call(Kind.READ) == ""


def test_a_creation_in_the_same_entry_as_the_deletion_is_rejected():
    teams = Teams()
    commands = ((Kind.CREATE, ""), (Kind.SEND, "leave"), (Kind.CREATE, ""))
    operations = [teams.client.operation(kind, "acme", channel, space="teams") for kind, channel in commands]
    teams.client.submit_all(*operations)
    assert [reason_of(teams.client.reply_to(each.id)) for each in operations] == ["DOCUMENT_EXISTS", "", RETIRED]


def test_the_retry_of_the_first_creation_gets_its_response():
    teams = Teams()
    once = {"space": "teams", "session": session_id(1, teams.world.wall_ms), "sequence": 1}
    first = teams.client.insist(Kind.CREATE, "other", **once)
    teams.client.result(Kind.DELETE, "other", space="teams")
    again = teams.client.insist(Kind.CREATE, "other", **once)
    assert (again.failure, again.epoch, again.index) == (None, first.epoch, first.index)


def test_an_operator_can_bring_the_document_back():
    teams = Teams()
    live = teams.world.leader("acme", "teams").core.replicas[teams.world.shard_of("acme", "teams")].cache.get("teams", "acme")
    order = ForkOrder("teams/acme", (1, 1), "", live.code_hash.hex(), live.instance.dump())
    teams.call(Kind.DELETE)
    assert [teams.call(Kind.FORK, payload=order), teams.call(Kind.READ)] == ["", ""]


def test_an_erased_key_stays_retired_after_its_purge_and_a_restart():
    teams = Teams()
    assert teams.call(Kind.ERASE, payload=ERASURE) == ""
    assert teams.call(Kind.CREATE) == RETIRED
    teams.await_purges()
    teams.world.restart_all()
    teams.world.run_until(teams.world.settled)
    teams.client = teams.world.client()
    assert [teams.call(Kind.CREATE), teams.call(Kind.READ), teams.call(Kind.SEND, "leave")] == [RETIRED] * 3
    assert teams.client.insist(Kind.CREATE, "other", space="teams").failure is None


def test_erased_keys_stay_retired_if_a_shard_has_no_room_for_their_markers(monkeypatch):
    monkeypatch.setattr(purge_summary, "MARKERS_MAX", 2)
    teams = Teams()
    shard = teams.world.shard_of("acme", "teams")
    keys = [key for key in "abcdefghijklmnop" if teams.world.shard_of(key, "teams") == shard][:3]
    for key in keys:
        teams.client.result(Kind.CREATE, key, space="teams")
        teams.client.result(Kind.ERASE, key, "", ERASURE, space="teams")
    teams.await_purges()
    assert [reason_of(teams.client.insist(Kind.CREATE, key, space="teams")) for key in keys] == [RETIRED] * 3
    assert teams.world.leader("acme", "teams").core.replicas[shard].cache.purged.room_for("teams") == 0


def copy_markers(teams, origin, keys):
    """Have every shard store the markers of these keys, one per entry."""
    for node in teams.world.nodes.values():
        for replica in [each for each in node.core.replicas.values() if each.id != SYSTEM_SHARD]:
            for key in keys:
                marker = marker_of(DocumentId(origin, key))
                assert node.core.tasks.purger.propose_markers(replica, "teams", origin, marker, teams.world.now_ms)
    teams.world.run(100)


def create(client, keys):
    return [reason_of(client.insist(Kind.CREATE, key, space="teams")) for key in keys]


@pytest.mark.parametrize("origin", ["teams", "old"])
def test_a_copy_keeps_more_markers_than_one_shard_makes(origin, monkeypatch):
    monkeypatch.setattr(purge_summary, "MARKERS_MAX", 1)
    teams = Teams()
    copy_markers(teams, origin, "abc")
    assert teams.call(Kind.ERASE, payload=ERASURE) == ""
    teams.await_purges()
    assert create(teams.client, ["acme", *"abcd"]) == [*[RETIRED] * 4, ""]


def test_a_copy_without_room_for_all_markers_lets_no_client_create_a_document(monkeypatch):
    monkeypatch.setattr(purge_summary, "COPIED_MARKERS_MAX", 2)
    teams = Teams()
    copy_markers(teams, "teams", "a")
    copy_markers(teams, "old", "bc")
    assert create(teams.client, ["acme", *"abcd"]) == ["DOCUMENT_EXISTS", *[RETIRED] * 4]
    purged = teams.world.leader("c", "teams").core.replicas[teams.world.shard_of("c", "teams")].cache.purged
    assert not purged.was_erased(DocumentId("teams", "c")), "the stored markers are bounded"


@pytest.mark.slow
def test_a_restore_keeps_the_markers_of_all_omitted_documents(monkeypatch):
    monkeypatch.setattr(purge_summary, "MARKERS_MAX", 1)
    teams = Teams(archive=ArchiveConfig(every_ms=100))
    store = Store(teams.world)
    assert create(teams.client, "abc") == [""] * 3
    store.run(500)
    before_ms = teams.world.wall_ms
    store.run(100)
    for key in "abc":
        teams.client.result(Kind.ERASE, key, "", ERASURE, space="teams")
    store.run(300)
    client = restored(store, at_ms=before_ms, cluster_id=b"another", loader=lambda node: AnyLoader()).client()
    assert create(client, "abcd") == [*[RETIRED] * 3, ""]


def test_keys_stay_retired_until_the_asking_space_is_deleted():
    teams = Teams()
    teams.call(Kind.DELETE)
    teams.client.deploy("notes", code_of("Note", TEAM + USES["nothing"][0]))
    assert teams.call(Kind.CREATE) == RETIRED
    teams.decide("delete_space", space="notes")
    teams.world.run(100)
    assert teams.call(Kind.CREATE) == ""


def test_another_owner_cannot_retire_the_keys_of_a_space():
    teams = Teams()
    teams.decide("access", do="add_authority", name="staff")
    teams.decide("access", do="grant", principal="olga@staff", role=Role.OWNER, space="teams")
    teams.world.run(100)
    teams.call(Kind.DELETE)
    assert teams.call(Kind.CREATE) == ""


def test_the_deployment_of_an_earlier_format_has_nothing_that_the_previous_release_would_reject():
    code = bundle.from_source(TEAM + ROLE, entry="document:Note")
    program = loaded(TEAM + ROLE, entry="document:Note")
    assert deciders.named_by(program, code.encode(), "notes") == ("teams",)
    assert not deciders.named_by(program, stored(code, 8).encode(), "notes")


def test_a_space_has_a_limited_number_of_deciders():
    full = deciders.record((), "notes", map(str, range(deciders.DECIDERS_MAX)))
    assert len(deciders.record(full, "pages", ["teams"])) == deciders.DECIDERS_MAX + 1
    with pytest.raises(ValueError, match="at most"):
        deciders.record(full, "notes", ["teams"])


@pytest.mark.slow
@pytest.mark.parametrize("base_every_ms", [300, 3_600_000], ids=["from a base", "from the log"])
def test_imported_markers_outlast_a_restart_and_a_restore(base_every_ms):
    teams = Teams(archive=ArchiveConfig(every_ms=100, base_every_ms=base_every_ms))
    world, store = teams.world, Store(teams.world)
    core = world.leader("gone", "teams").core
    replica = core.replicas[world.shard_of("gone", "teams")]
    assert core.tasks.purger.propose_markers(replica, "teams", "old", marker_of(DocumentId("old", "gone")), world.now_ms)
    store.run(3_000)
    world.restart_all()
    world.run_until(world.settled)
    assert reason_of(world.client().insist(Kind.CREATE, "gone", space="teams")) == RETIRED

    client = restored(store, cluster_id=b"another", loader=lambda node: AnyLoader()).client()
    assert [reason_of(client.insist(Kind.CREATE, key, space="teams")) for key in ("gone", "other")] == [RETIRED, ""]
