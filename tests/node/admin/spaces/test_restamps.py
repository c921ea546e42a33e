"""Tests for how finishing an upgrade moves stored code to the current format, and suspends what stays behind."""

from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from cluster.documents.deploy import bundle
from cluster.errors import DocumentSuspended, InvalidBundle, InvalidRequest
from cluster.foundation.session.operations import Consistency, Kind
from cluster.node.admin.spaces import commits, restamps
from cluster.node.core.clients.listings import check_may_list
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MIN
from cluster.tools.local.examples import example
from cluster.tools.rpc.consent import consenting
from tests.node.admin.overridden_policy import OVERRIDDEN
from tests.node.admin.simulated_service import Admin
from tests.node.core.alarm_cluster import Worker
from tests.stored_bundles import stored

NOTE = """
from datetime import timedelta
from cluster import Command, Document, Maybe, Principal, field, on, read

class Note(Document, version=1):
    banned: list[Principal] = field.private()
    left: int = field.public(1)
    right: int = field.public(2)
    rung: int = field.public(0)
    approved: bool = field.public(False)

    @read.gate
    def admits(self, who: Principal) -> bool:
        return who.agent != "eve" and who not in self.banned

    @on.message
    def arm(self, ctx: Command) -> None:
        ctx.after(timedelta(seconds=5), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.rung += 1

    @on.message
    def ban(self, ctx: Command, who: Principal) -> None:
        self.banned.append(who)

    @on.message
    def submit(self, ctx: Command) -> str:
        return ctx.ask(Principal("bob", "acme"), "approve?", self.decided, timedelta(days=1))

    @on.answer
    def decided(self, ctx: Command, verdict: Maybe[bool]) -> None:
        self.approved = verdict.get(False)
"""
FAILING = """
    @on.upgrade(since=1)
    def convert(self, ctx: Command) -> None:
        raise ValueError
"""
ADOPTING = """
    @on.adopt
    def adopt(self, ctx: Command, guest: Principal) -> None:
        pass
"""
OPTIONAL_FUNCTION = """
    def rank(self, key=None) -> int:
        return key(self.left) if key else self.left
"""
VIEW_OF_ANYONE = """
    @read.view
    def mine(self, who: str) -> str:
        return who
"""


def version(number, source=NOTE):
    return source.replace("version=1", f"version={number}")


class Cluster(Admin):
    """A cluster that an earlier release has written, and whose upgrade is unfinished."""

    def __init__(self, **options):
        super().__init__(protocol=PROTOCOL_VERSION_MIN, **options)

    async def store(self, source, format=6, *, pinned=False, space="note", **fields):
        code = stored(bundle.from_source(source, name="note"), format, pinned=pinned).encode()
        await consenting(self.call, "DeploySpace", space=space, bundle=code, as_stored=True, force=True, **fields)

    async def deploy(self, source):
        return await self.call("DeploySpace", space="note", bundle=bundle.from_source(source, name="note").encode())

    def run(self, kind, channel="", payload=None, who="ann", key="a", **more):
        """The result of an operation on a note, or the reason why it failed."""
        reply = self.client.insist(kind, key, channel, payload, space="note", principal=f"{who}@acme", **more)
        return reply.failure.reason if reply.failure else msgspec.json.decode(reply.payload or b"null")

    def peek(self):
        return self.world.leader("a", "note").core.replicas[self.world.shard_of("a", "note")].cache.get("note", "a")


@pytest.fixture(autouse=True)
def no_waiting(monkeypatch):
    monkeypatch.setattr(commits, "KNOWN_WAIT_MS", 0)  # simulated time stands still during that wait


async def with_note(source=NOTE, format=6, pinned=False, **options):
    cluster = Cluster(**options)
    await cluster.store(source, format, pinned=pinned)
    cluster.run(Kind.CREATE)
    return cluster


async def with_stuck_note(**options):
    """A cluster whose note has an alarm and an ask, and cannot leave its first version. Its upgrade is yet to be finished."""
    cluster = await with_note(**options)
    cluster.run(Kind.SEND, "arm")
    cluster.ask = cluster.run(Kind.SEND, "submit")
    await cluster.store(version(2) + FAILING)
    return cluster


@pytest.mark.parametrize(("format", "pinned"), [(4, False), (5, True), (6, False), (6, True), (7, True), (8, False), (8, True)])
async def test_restamped_code_keeps_its_version_and_data_and_gets_the_current_rules(format, pinned):
    cluster = await with_note(format=format, pinned=pinned)
    cluster.run(Kind.SEND, "ban", {"who": "sam@acme"})

    assert await cluster.call("FinishUpgrade") == {"changed": True}
    assert await cluster.call("FinishUpgrade") == {"changed": False}

    ask = cluster.run(Kind.SEND, "submit")
    cluster.run(Kind.SEND, "ban", {"who": "bob@acme"})
    cluster.run(Kind.ANSWER, "", {"ask": ask, "value": True}, who="bob")
    assert not cluster.run(Kind.READ)["approved"]
    assert cluster.run(Kind.READ, who="sam") == "PERMISSION_DENIED"
    assert [each["version"] for each in (await cluster.call("GetSpace", space="note"))["timeline"]] == [1, 1]
    assert (await cluster.deploy(NOTE))["changed"] is False


async def test_restamping_does_not_swap_swapped_fields_again():
    cluster = await with_note()
    await cluster.store(version(2).replace("public(1)", 'public(1, was="right")').replace("public(2)", 'public(2, was="left")'))
    assert cluster.run(Kind.READ)["left"] == 2
    await cluster.call("FinishUpgrade")
    assert cluster.run(Kind.READ)["left"] == 2


async def test_a_rolled_back_space_is_restamped_and_cannot_return_to_old_code():
    cluster = await with_note()
    await cluster.store(version(2))
    cluster.run(Kind.SEND, "arm")
    await consenting(cluster.call, "RollbackSpace", space="note")
    await cluster.call("FinishUpgrade")
    assert cluster.run(Kind.READ)["left"] == 1
    assert cluster.peek().program.semantics == bundle.FORMAT

    with pytest.raises(InvalidRequest, match="deploy its source with version 3"):
        await consenting(cluster.call, "RollbackSpace", space="note")
    with pytest.raises(InvalidBundle, match="had version 2 already"):
        await cluster.deploy(NOTE + "# changed")


async def with_rolled_back_note(format):
    cluster = await with_note(format=format)
    await cluster.store(version(2), format)
    await consenting(cluster.call, "RollbackSpace", space="note")
    return cluster


async def test_the_remedy_for_a_rolled_back_space_names_the_version_that_its_source_needs():
    cluster = await with_rolled_back_note(3)
    with pytest.raises(InvalidRequest, match="deploy it as version 3"):
        await cluster.call("FinishUpgrade")

    corrected = bundle.from_source(NOTE + "# corrected", name="note").encode()
    with pytest.raises(InvalidBundle, match="write version=3"):
        await cluster.call("DeploySpace", space="note", bundle=corrected, check_only=True)
    await cluster.call("FinishUpgrade", only_nodes=True)
    await cluster.deploy(version(3))
    assert await cluster.call("FinishUpgrade") == {"changed": True}


async def test_new_code_is_checked_but_not_logged_while_the_previous_release_may_return():
    cluster = await with_note(NOTE + VIEW_OF_ANYONE)
    before = cluster.core.metadata.current
    await cluster.call(
        "DeploySpace", space="note", bundle=bundle.from_source(version(2), name="note").encode(), check_only=True
    )
    lacks_consent = bundle.from_source(version(2).replace("field.private()", "field.public()"), name="note").encode()
    for check in ({}, {"check_only": True, "precedes_deployment": True}):
        with pytest.raises(InvalidRequest, match="run: moot node finish-upgrade"):
            await cluster.call("DeploySpace", space="note", bundle=lacks_consent, **check)
    with pytest.raises(InvalidRequest, match="finish-upgrade --only-nodes"):
        await cluster.call("FinishUpgrade")
    assert cluster.core.metadata.current == before

    assert await cluster.call("FinishUpgrade", only_nodes=True) == {"changed": True}
    assert cluster.run(Kind.READ)["left"] == 1
    with pytest.raises(InvalidRequest, match=r"moot space deploy note FILE$"):
        await cluster.call("FinishUpgrade")


async def test_a_rolled_back_space_that_is_imported_during_an_upgrade_is_restamped_when_that_is_finished():
    cluster = await with_rolled_back_note(6)
    with pytest.raises(InvalidRequest, match="run: moot node finish-upgrade"):
        await cluster.call("DeploySpace", space="note", restamp=True)
    await cluster.call("FinishUpgrade")
    assert cluster.run(Kind.READ)["left"] == 1


async def test_the_remedy_for_an_imported_rollout_is_no_rollback_to_suspended_code():
    cluster = Cluster()
    await cluster.call("FinishUpgrade")
    await cluster.store(NOTE)
    await cluster.store(version(2), plan={"percent": 10})
    with pytest.raises(InvalidRequest, match=r"to all documents: moot space deploy note FILE$"):
        await cluster.call("DeploySpace", space="note", restamp=True)

    await cluster.deploy(version(2))
    assert cluster.run(Kind.CREATE) is None


async def roll_back_without_return(cluster):
    converts = FAILING.replace("raise ValueError", "self.left = 'one'")
    await cluster.store(version(2).replace("left: int = field.public(1)", 'left: str = field.public("")') + converts)
    await consenting(cluster.call, "RollbackSpace", space="note")


OBSTACLES = {
    "other language": (lambda cluster: cluster.store(version(2), 3), "rules of release 0.3"),
    "rejected code": (lambda cluster: cluster.store(version(2) + VIEW_OF_ANYONE), r"note\.py:\d+"),
    "adoption": (lambda cluster: cluster.store(version(2).replace("=2)", "=2, guests=True)", 1) + ADOPTING), "whom the gate"),
    "narrowed command": (lambda cluster: cluster.store(version(2) + OPTIONAL_FUNCTION), r"note\.py:\d+: `key` fails"),
    "rollout": (lambda cluster: cluster.store(version(2), plan={"percent": 10}), "moot space rollback note"),
    "rollback": (roll_back_without_return, "version above 2"),
}


@pytest.mark.parametrize(("obstruct", "message"), OBSTACLES.values(), ids=OBSTACLES)
async def test_nothing_changes_if_one_space_cannot_be_restamped(obstruct, message):
    cluster = await with_note()
    await cluster.store(NOTE, space="fine")
    await obstruct(cluster)
    before = cluster.core.metadata.current

    with pytest.raises(InvalidRequest, match=f"(?s)space note: .*{message}") as refused:
        await cluster.call("FinishUpgrade")
    assert "fine" not in refused.value.message
    assert cluster.core.metadata.current == before
    assert cluster.run(Kind.READ)["right"] == 2


async def test_an_example_is_restamped_although_its_ask_sends_a_guarded_row():
    cluster = Cluster()
    auction = stored(bundle.from_path(example("auction")).as_example(), 8).encode()
    await cluster.call("DeploySpace", space="auction", bundle=auction, as_stored=True)
    assert await cluster.call("FinishUpgrade") == {"changed": True}


async def test_no_space_is_suspended_if_the_call_is_interrupted(monkeypatch):
    cluster = await with_note()
    with monkeypatch.context() as patch:
        patch.setattr(restamps, "commit_deployment", AsyncMock(side_effect=TimeoutError))
        with pytest.raises(TimeoutError):
            await cluster.call("FinishUpgrade")
    assert cluster.run(Kind.READ)["left"] == 1
    assert await cluster.call("FinishUpgrade") == {"changed": True}


async def test_a_document_that_cannot_upgrade_runs_nothing_until_a_deployment_moves_it():
    cluster = await with_stuck_note(nodes=3)
    await cluster.call("FinishUpgrade")
    cluster.world.run(500)

    answer = {"ask": cluster.ask, "value": True}
    assert cluster.run(Kind.SEND, "arm") == "DOCUMENT_SUSPENDED"  # it arrives before the upgrade fails
    position = cluster.peek().position
    assert cluster.run(Kind.READ) == cluster.run(Kind.WATCH) == cluster.run(Kind.DELETE) == "DOCUMENT_SUSPENDED"
    assert cluster.run(Kind.ANSWER, "", answer, who="bob") == "DOCUMENT_SUSPENDED"
    for name in cluster.world.nodes:
        cluster.client = cluster.world.client(name)
        assert cluster.run(Kind.READ, consistency=Consistency.ANY) == "DOCUMENT_SUSPENDED"
    worker = Worker(cluster.world, cluster.client, space="note")
    assert worker.take(1) == []
    cluster.world.run(10_000)
    assert cluster.peek().position == position

    await cluster.deploy(version(3))
    cluster.world.run(3_000)
    assert cluster.peek().position > position, "the alarm fires without a client"
    assert worker.take(1) == [("a", "approve?", 1)]
    assert cluster.run(Kind.READ)["rung"] == 1


async def test_a_suspension_does_not_reveal_a_document_to_strangers():
    cluster = await with_stuck_note()
    await cluster.call("FinishUpgrade")
    for kind, channel in ((Kind.READ, ""), (Kind.WATCH, ""), (Kind.SEND, "arm"), (Kind.DELETE, "")):
        assert cluster.run(kind, channel, who="eve") == "PERMISSION_DENIED"
    assert cluster.run(Kind.ANSWER, "", {"ask": cluster.ask, "value": True}, who="eve") == "ASK_CLOSED"


async def test_an_open_watch_ends_when_its_document_is_suspended():
    cluster = await with_stuck_note()
    watch = cluster.client.submit(Kind.WATCH, "a", space="note", credit=1 << 20)
    assert cluster.client.reply_to(watch).failure is None
    await cluster.call("FinishUpgrade")
    cluster.world.run(2_000)
    assert cluster.client.deltas[-1].failure.reason == "DOCUMENT_SUSPENDED"


async def test_a_suspended_document_can_be_erased():
    cluster = await with_stuck_note()
    await cluster.call("FinishUpgrade")
    assert cluster.run(Kind.READ) == "DOCUMENT_SUSPENDED"
    await cluster.call("EraseDocument", document={"space": "note", "key": "a"}, reason="requested")
    assert cluster.run(Kind.READ) == "DOCUMENT_DELETED"
    assert cluster.run(Kind.SEND, "arm") == "DOCUMENT_DELETED"


async def test_a_suspended_document_can_be_exported_and_repaired():
    cluster = await with_stuck_note()
    await cluster.call("FinishUpgrade")
    assert cluster.run(Kind.READ) == "DOCUMENT_SUSPENDED"
    position = cluster.peek().position

    exported = await cluster.call("ExportDocuments", space="note")
    assert [each["key"] for each in exported["documents"]] == ["a"]
    patch = b'[{"op": "replace", "path": "/left", "value": 7}]'
    await cluster.call("RepairDocument", document={"space": "note", "key": "a"}, patch=patch, reason="wrong")
    assert cluster.peek().position > position

    await cluster.deploy(version(3))
    assert cluster.run(Kind.READ)["left"] == 7


async def test_suspended_code_decides_no_query_or_listing():
    cluster = Cluster()
    await cluster.call("FinishUpgrade")
    await cluster.store(NOTE)
    assert cluster.run(Kind.QUERY, "absent", b"", key="") == "DOCUMENT_SUSPENDED"

    core = cluster.core
    secure = Mock(space=core.metadata.space, suspends=core.metadata.suspends)
    secure.current.access.allows.return_value = False
    with pytest.raises(DocumentSuspended):
        check_may_list(secure, core.programs, core.clients.streams._gates, "note", "ann@acme")

    await cluster.call("DeploySpace", space="note", restamp=True)
    assert cluster.run(Kind.QUERY, "absent", b"", key="") == "INVALID_REQUEST"


async def test_code_that_is_known_to_expose_data_is_suspended_before_the_upgrade_is_finished():
    cluster = Cluster()
    await cluster.store(OVERRIDDEN, 3)
    assert cluster.run(Kind.CREATE) == "DOCUMENT_SUSPENDED"
    rows = (await cluster.call("ListSpaces", with_exposures=True))["exposures"]
    assert rows[0] == {"space": "note", "what": "its code has the rules of release 0.3, and is suspended"}


async def test_old_code_enters_a_cluster_only_as_stored_and_serves_once_it_is_restamped():
    cluster = Cluster()
    old = stored(bundle.from_source(NOTE, name="note"), 6, pinned=False).encode()
    with pytest.raises(InvalidRequest, match="update the CLI"):
        await cluster.call("DeploySpace", space="note", bundle=old)

    await cluster.call("FinishUpgrade")
    await cluster.store(NOTE)
    assert cluster.run(Kind.CREATE) == "DOCUMENT_SUSPENDED"
    assert (await cluster.call("DeploySpace", space="note", restamp=True))["changed"]
    assert not (await cluster.call("DeploySpace", space="note", restamp=True))["changed"]
    assert cluster.run(Kind.CREATE) is None


async def test_the_node_checks_new_code_even_if_a_client_has_encoded_it():
    open_by_default = (
        "from moot import anyone\nfrom moot.yjs.ydocument import YDocument\n\nclass Note(YDocument):\n    gate = anyone\n"
    )
    with pytest.raises(InvalidBundle, match="does not override may_read"):
        await Cluster().deploy(open_by_default)


async def test_the_status_says_why_a_space_must_be_deployed_before_anyone_finishes_the_upgrade():
    cluster = await with_note(NOTE + VIEW_OF_ANYONE)
    await cluster.store(NOTE, space="fine")
    rows = (await cluster.call("ListSpaces", with_exposures=True))["exposures"]
    (row,) = [row for row in rows if "must be deployed again" in row["what"]]
    assert (row["space"], "who" in row["what"]) == ("note", True)
