"""Tests for what a node checks and reports when it deploys code, rolls it back, and lists it."""

from dataclasses import replace
from unittest.mock import ANY

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.stored_formats.rules import POLICY_RESOLUTION
from cluster.errors import ConsentRequired, InvalidBundle
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE
from cluster.node.admin.spaces import commits
from cluster.shard.storage.engine import Batch, Family
from tests.node.admin.overridden_policy import OVERRIDDEN
from tests.node.admin.simulated_service import OPERATOR, Admin
from tests.node.core.roles import help_desk
from tests.stored_bundles import stored

NOTE = """
from datetime import timedelta
from cluster import Command, Document, anyone, on

class Note(Document, version=1):
    gate = anyone
    text: str = ""
"""
SECOND = NOTE.replace("version=1", "version=2")
THIRD = NOTE.replace("version=1", "version=3")
WRITE = """
    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.text = text
"""
REMIND = """
    @on.construct
    def start(self, ctx: Command) -> None:
        ctx.after(timedelta(days=1), self.remind)

    @on.alarm
    def remind(self, ctx: Command) -> None:
        pass
"""


def encode(source):
    return bundle.from_source(source, name="note").encode()


def as_example(source):
    code = bundle.from_source(source, name="note")
    return replace(code, files=tuple(sorted([*code.files, (bundle.EXAMPLE_FILE, b"")]))).encode()


async def deploy(admin, source, **fields):
    return await admin.call("DeploySpace", space="note", bundle=encode(source), **fields)


async def deploy_files(admin, source):
    """Deploy a source file, and return the format that it gets."""
    answer = await admin.call("DeploySpace", space="note", files=[{"path": "note.py", "content": source.encode()}])
    return bundle.format_of(admin.core.code.bundles.get(answer["space"]["code_hash"]))


async def list_versions(admin):
    return [each["version"] for each in (await admin.call("GetSpace", space="note"))["timeline"]]


async def test_a_dry_run_describes_the_space_and_only_a_real_one_changes_it():
    admin = Admin()
    code = encode(NOTE)
    space = {"name": "note", "code_hash": bundle.code_hash(code), "version": 1, "deployments": 0, "bundle_bytes": len(code)}
    unchanged = {"changed": False, "fields_dropped": [], "warnings": []}
    checked = await deploy(admin, NOTE, check_only=True)
    assert checked == {"space": space, **unchanged, "plan": {"digest": ANY, "effects": []}}

    space["deployments"] = 1
    deployed = await deploy(admin, NOTE)
    assert deployed["changed"]
    assert deployed["space"] == space | {"deployed_by": OPERATOR, "deployed_at_ms": deployed["space"]["deployed_at_ms"]}
    assert await deploy(admin, NOTE, check_only=True) == {"space": space, **unchanged, "plan": {"digest": "", "effects": []}}


async def test_source_files_get_the_current_format():
    assert await deploy_files(Admin(), NOTE) == bundle.FORMAT


async def test_invalid_source_files_are_refused_with_their_findings():
    with pytest.raises(InvalidBundle, match=r"note\.py:1"):
        await deploy_files(Admin(), "import socket\n")


async def test_code_that_removes_a_message_needs_force():
    admin = Admin()
    await deploy(admin, NOTE + WRITE)
    with pytest.raises(InvalidBundle, match="write"):
        await deploy(admin, SECOND)
    assert (await deploy(admin, SECOND, force=True))["changed"]


async def test_a_change_that_breaks_typed_clients_is_deployed_with_a_warning():
    admin = Admin()
    await deploy(admin, NOTE + WRITE)
    answer = await deploy(admin, NOTE + WRITE + WRITE.replace("def write", "def Write"))
    assert "grpc: write has no typed method, because another handler also maps to Write" in answer["warnings"]


async def test_a_handler_cannot_be_removed_while_an_alarm_needs_it():
    admin = Admin()
    await deploy(admin, NOTE + REMIND)
    assert (await deploy(admin, SECOND, check_only=True))["space"]["version"] == 2
    admin.client.result(Kind.CREATE, "a", space="note")
    with pytest.raises(InvalidBundle, match="remind"):
        await deploy(admin, SECOND)


async def test_a_wider_rollout_of_the_same_code_is_checked_for_the_values_that_it_would_drop():
    admin = Admin()
    await deploy(admin, NOTE + WRITE)
    admin.client.result(Kind.CREATE, "a", space="note")
    admin.client.result(Kind.SEND, "a", "write", {"text": "kept"}, space="note")
    without_text = SECOND.replace('    text: str = ""\n', "")
    assert (await deploy(admin, without_text, force=True, plan={"keys": ["b"], "percent": 0}))["fields_dropped"] == []
    with pytest.raises(ConsentRequired, match="text"):
        await deploy(admin, without_text)


async def test_a_rollback_that_loses_nothing_needs_no_consent_and_its_code_can_be_deployed_again():
    admin = Admin()
    for source in (NOTE, SECOND, THIRD):
        await deploy(admin, source)
    for version in (2, 1):
        answer = await admin.call("RollbackSpace", space="note")
        assert answer["space"]["version"] == version
    assert (await deploy(admin, SECOND))["changed"]


@pytest.mark.parametrize(("created", "versions"), [([], [2]), (["tally"], [2]), (["note"], [1, 2])])
async def test_other_code_replaces_an_example_only_if_that_has_no_documents(created, versions):
    admin = Admin()
    await admin.call("DeploySpace", space="note", bundle=as_example(NOTE))
    for space in created:
        admin.client.result(Kind.CREATE, "a", space=space)
    await deploy(admin, SECOND)
    assert await list_versions(admin) == versions


async def test_an_example_that_has_followed_other_code_is_not_replaced():
    admin = Admin()
    await deploy(admin, NOTE)
    await admin.call("DeploySpace", space="note", bundle=as_example(SECOND))
    await deploy(admin, THIRD)
    assert await list_versions(admin) == [1, 2, 3]


async def test_an_exposure_is_listed_for_as_long_as_a_document_may_run_its_code():
    admin = Admin()
    fixed = bundle.from_source(OVERRIDDEN, name="board", entry="board:Board")
    exposed = stored(fixed, POLICY_RESOLUTION - 1, pinned=False)
    exposure = {"space": "board", "what": "allow= of quote ignores the override of is_reader"}
    rows = [{"space": "board", "what": "its code has the rules of release 0.3, and is suspended"}, exposure]
    obstacle = "it must be deployed again: under the rules of release 0.3, the same source can compute other results"
    rows.append({"space": "board", "what": obstacle})
    for code, percent, exposures in [(exposed, 100, rows), (fixed, 50, rows), (fixed, 100, [])]:
        await admin.call("DeploySpace", space="board", bundle=code.encode(), plan={"percent": percent}, as_stored=True)
        listed = (await admin.call("ListSpaces", with_exposures=True))["exposures"]
        assert [row for row in listed if row["space"] == "board"] == exposures


async def test_exposures_are_listed_although_this_node_lacks_some_code():
    admin = Admin()
    batch = Batch()
    batch.delete(Family.BUNDLES, admin.core.metadata.space("tally").code_hash)
    admin.node.engine.write(batch)
    assert (await admin.call("ListSpaces", with_exposures=True))["exposures"] == []


async def test_a_policy_that_is_not_shared_with_the_space_is_rejected():
    code = help_desk.code_of("Ticket", help_desk.SOURCE.replace('shared_with="tickets"', 'shared_with="invoices"', 1))
    with pytest.raises(InvalidBundle, match="is shared only with invoices, so it admits nobody in tickets"):
        await Admin().call("DeploySpace", space="tickets", bundle=code, force=True)


async def test_a_large_bundle_is_logged_in_chunks(monkeypatch):
    monkeypatch.setattr(commits, "WHOLE_BYTES_MAX", 1)
    monkeypatch.setattr(commits, "KNOWN_WAIT_MS", 0)  # simulated time stands still during that wait
    admin = Admin()
    await deploy(admin, NOTE)
    history = await admin.call("ReadHistory", document={"space": SYSTEM_SPACE, "key": SYSTEM_KEY})
    assert [each["channel"] for each in history["commands"][-2:]] == ["part", "deploy_parts"]
