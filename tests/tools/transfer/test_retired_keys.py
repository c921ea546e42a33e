"""Tests that retired keys survive an export and a fork, and that only the markers of erased keys do."""

import io
import json
from functools import partial
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from chaos.sim.admin_calls import call_admin
from cluster.foundation.access import Access, NodeAccess
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.node.admin.spaces.markers import visible_markers
from cluster.replay.verify import replay
from cluster.shard.model import purge_summary
from cluster.shard.model.purge_summary import PurgeRecord, archived_markers, hash_of, marker_of, markers_key, without_spaces
from cluster.simulate.node import SimulatedNode
from cluster.tools.transfer import importing
from cluster.tools.transfer.calls import Report
from cluster.tools.transfer.export_file import verify
from cluster.tools.transfer.exporting import export_space, from_own_replicas
from cluster.tools.transfer.importing import copy_retired_keys, import_export
from tests.node.core.roles.help_desk import code_of, reason_of
from tests.node.core.roles.teams import ROLE, TEAM

RETIRED = "KEY_RETIRED"
SECURE = Access(nodes=(NodeAccess("n1", key=b"k"),))
ERASED = marker_of(DocumentId("teams", "erased")) + marker_of(DocumentId("teams", "erased-later"))


class Cluster:
    """One node in memory."""

    def __init__(self, *classes):
        self.node = SimulatedNode(1, 1_000_000, None)
        self.admin = partial(call_admin, self.node.core, self.ask, None)
        self.problems = []
        self.report = Report(self.problems.append)
        self.deploy(*classes)

    def deploy(self, *classes):
        for cls in classes:
            self.node.deploy(f"{cls.lower()}s", code_of(cls, TEAM + ROLE))

    async def ask(self, operation, timeout_ms=0):
        return self.node.exchange(operation)

    def call(self, kind, key, channel="", payload=b""):
        return reason_of(self.node.exchange(Operation(1, kind, "teams", key, "ann@acme", channel, payload)))

    async def export(self, through=lambda admin: admin):
        await export_space(through(self.admin), "teams", out := io.BytesIO(), self.report, 2)
        return out.getvalue().decode()

    async def take(self, export, **options):
        text = io.StringIO(export)
        await import_export(self.admin, "teams", text, verify(text), self.report, **options)


def with_endings(*classes):
    cluster = Cluster(*classes)
    for key in ("alive", "deleted", "ended", "erased", "erased-later"):
        assert cluster.call(Kind.CREATE, key) == ""
    assert cluster.call(Kind.DELETE, "deleted") == cluster.call(Kind.DELETE, "erased-later") == ""
    assert cluster.call(Kind.SEND, "ended", "leave") == ""
    for key in ("erased", "erased-later"):
        assert cluster.call(Kind.ERASE, key, payload=b'{"reason":"on request"}') == ""
    return cluster


def retired_in(export):
    return [record["key"] for record in map(json.loads, export.splitlines()) if record["type"] == "retired"]


@pytest.mark.parametrize("through", [lambda admin: admin, from_own_replicas], ids=["leaders", "own replicas"])
async def test_an_export_has_the_retired_keys_but_no_erased_ones(through):
    export = await with_endings("Team", "Note").export(through)
    assert retired_in(export) == ["deleted", "ended"]
    assert '"key":"erased' not in export
    assert verify(io.StringIO(export)).erased == {"teams": ERASED}
    with pytest.raises(WrongUsage, match="1 retired keys"):
        verify(io.StringIO(export.replace('{"type":"retired","key":"ended"}', "")))


async def test_a_copy_gets_all_markers_although_a_shard_and_a_request_hold_fewer(monkeypatch):
    for module in purge_summary, importing:
        monkeypatch.setattr(module, "MARKERS_MAX", 1)
    sent = []

    async def admin(method, space, erased):
        sent.append(erased["teams"])
        return SimpleNamespace(erased_stored=True)

    export = await with_endings("Team", "Note").export()
    await importing.import_markers(admin, "copy", verify(io.StringIO(export)).erased)
    assert sent == [ERASED[:8], ERASED[8:]]


async def test_other_readers_of_states_get_no_retired_key():
    page = await with_endings("Team", "Note").admin("ExportDocuments", space="teams")
    assert [each.key for each in page.documents] == ["alive"]


async def test_the_export_of_a_space_that_decides_for_nobody_has_no_deleted_keys():
    assert retired_in(await with_endings("Team").export()) == []


async def test_imported_keys_are_retired_however_late_the_asking_space_arrives():
    export = await with_endings("Team", "Note").export()
    target = Cluster()
    for _ in range(2):
        await target.take(export)
    assert (target.problems, target.report.transferred, target.report.existing) == ([], 1, 1)

    tombstone = target.node.document(DocumentId("teams", "ended"))
    assert (tombstone.ended_ms, tombstone.erased_ms) == (0, 0), "nothing purges it"
    target.node.restart()
    target.admin = partial(call_admin, target.node.core, target.ask, None)
    assert target.call(Kind.CREATE, "deleted") == RETIRED, "no space asks this one yet"
    target.deploy("Note")
    assert retired_in(await target.export()) == ["deleted", "ended"]
    assert [target.call(Kind.CREATE, key) for key in ("deleted", "ended", "erased")] == [RETIRED, RETIRED, ""]
    assert target.call(Kind.READ, "ended") == "DOCUMENT_DELETED"


async def test_the_history_of_an_imported_key_replays_also_after_it_is_used_again():
    target = Cluster("Team")
    await target.take(await with_endings("Team", "Note").export())
    document = DocumentId("teams", "deleted")
    assert replay(target.node.history(document)).differences == []
    successor = Cluster("Team")
    assert successor.call(Kind.CREATE, "deleted") == ""
    await target.take(export := await successor.export())
    target.report.consents.accept(["teams/deleted"])
    await target.take(export)
    assert target.call(Kind.READ, "deleted") == ""
    assert replay(target.node.history(document)).differences == []


async def test_a_fork_retires_the_keys_and_names_one_that_is_taken():
    target = Cluster("Team", "Note")
    assert target.call(Kind.CREATE, "ended") == ""
    erased = await copy_retired_keys(with_endings("Team", "Note").admin, "teams", target.admin, "teams", target.report)
    assert erased == {"teams": ERASED}
    assert [(each.key, "has taken it" in each.cause) for each in target.problems] == [("ended", True)]
    assert [target.call(Kind.CREATE, "deleted"), target.call(Kind.READ, "ended")] == [RETIRED, ""]


async def test_no_key_is_retired_by_a_dry_run_or_while_the_previous_release_may_join():
    export = await with_endings("Team", "Note").export()
    target = Cluster("Team")
    await target.take(export, dry_run=True)
    assert (target.problems, target.report.transferred) == ([], 1)
    assert not (await target.admin("ExportDocuments", space="teams", with_retired=True)).documents

    metadata = target.node.core.metadata
    metadata.current = replace(metadata.current, protocol=8)
    await target.take(export)
    assert [(each.key, "finish-upgrade" in each.cause) for each in target.problems] == [("deleted", True), ("ended", True)]


def test_the_markers_of_a_restore_follow_a_copy_but_only_for_operators():
    restored = PurgeRecord(erased=archived_markers({"old": {hash_of("old", DocumentId("teams", "a"))}}))
    exported = dict(restored.markers_of("teams"))
    copy = PurgeRecord(erased={markers_key("copy", origin): each for origin, each in exported.items()})
    assert [copy.was_erased(DocumentId.parse(each)) for each in ("copy/a", "copy/b", "teams/a")] == [True, False, False]
    assert without_spaces(copy.erased, lambda space: space == "copy") == {}

    context = SimpleNamespace(core=SimpleNamespace(metadata=SimpleNamespace(current=SimpleNamespace(access=SECURE))))
    assert visible_markers(context, exported, "n1@node") == exported
    assert visible_markers(context, exported | {"teams": ERASED}, "eve@acme") == {"teams": ERASED}


async def test_a_node_of_the_previous_release_gets_no_document_from_a_dry_run():
    target = Cluster("Team")
    admin = target.admin
    notes = []

    async def ignoring_unknown_fields(method, previewed=(), **fields):
        return await admin(method, **fields)

    target.admin = ignoring_unknown_fields
    target.report.on_note = notes.append
    await target.take(await with_endings("Team", "Note").export(), dry_run=True)
    assert ["release 0.8 cannot look up" in each for each in notes] == [True]
    assert not (await admin("ExportDocuments", space="teams", with_retired=True)).documents
