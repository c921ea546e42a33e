"""Tests that the status and the listing of failed commands are complete, and show keys only to operators."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.documents.runtime import Call
from cluster.errors import InvalidName, InvalidRequest, StaleRoute, Unavailable, UnknownDocument, UnknownSpace
from cluster.ids import DocumentId
from cluster.node.admin.leader_messages import FindFailuresRequest, FindFailuresResponse, ListedFailure
from cluster.node.admin.spaces import failures
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.model.failed_commands import NO_FAILURES, Dropped, FailedCommand
from cluster.shard.persistence import failing_documents
from cluster.shard.storage.keys import checkpoint_name
from cluster.tools.dashboard.server import parts_of
from cluster.tools.status.halts import failure_warnings
from tests.node.admin.simulated_service import Admin

FAILED = NO_FAILURES.add(FailedCommand((1, 2), 3, "e", Call("alarm", "ring", "time@moot", "a")))


def cache_with(indexed, unsaved):
    """A shard whose index has these documents, and in which others have gained or lost their failures since."""
    names = sorted(checkpoint_name(DocumentId.parse(each)) for each in indexed)
    changed = [SimpleNamespace(id=DocumentId.parse(each), failed=failed) for each, failed in unsaved.items()]
    return SimpleNamespace(
        list_failing=lambda after, limit: [name for name in names if name > after][:limit],
        unsaved={live.id: live for live in changed},
        is_readable=lambda name: True,
        ahead_of_checkpoints=lambda: changed,
    )


CACHE = cache_with(["a/1", "a/2", "a/é", "ab/1", "b/1"], {"a/2": FAILED, "a/3": FAILED, "b/1": NO_FAILURES, "c/1": FAILED})


def test_unsaved_changes_override_the_index():
    assert [failing_documents.spaces(CACHE, limit) for limit in (2, 9)] == [["a", "ab"], ["a", "ab", "c"]]
    assert [failing_documents.keys(CACHE, "a", after, 2) for after in ("", "2", "é")] == [["1", "2"], ["3", "é"], []]


@pytest.mark.parametrize(("sees_names", "named"), [(True, "a/1, a/2, a/3 and others"), (False, "documents of a")])
def test_only_operators_see_keys_and_deleted_spaces_are_not_reported(sees_names, named):
    replica = SimpleNamespace(leads=True, health=SimpleNamespace(may_read=True), cache=CACHE)
    core = SimpleNamespace(replicas={1: replica}, metadata=SimpleNamespace(deleted={"c"}))
    rows = asyncio.run(failures.failing_spaces(core, sees_names=sees_names))
    assert [(row["space"], bool(row["keys"])) for row in rows] == [("a", sees_names), ("ab", sees_names)]
    text, remedy = next(failure_warnings(rows))
    assert f"failed in {named}," in text
    assert {"command": "moot doc failures a --repeat"} in parts_of(remedy), "the dashboard offers to copy it"


def test_a_malformed_page_token_is_rejected():
    core = SimpleNamespace(metadata=SimpleNamespace(space=str))
    with pytest.raises(InvalidRequest, match="page token"):
        asyncio.run(failures.list_failures(SimpleNamespace(core=core), {"space": "a", "key": "", "page_token": "x"}))


def test_the_status_shows_a_few_keys_from_the_shards_that_the_node_leads_and_can_read():
    def replica(keys, leads=True, may_read=True):
        cache = cache_with([f"a/{key}" for key in keys], {})
        return SimpleNamespace(leads=leads, health=SimpleNamespace(may_read=may_read), cache=cache)

    replicas = [replica("x", leads=False), replica("y", may_read=False), replica("123"), replica("456"), replica("7")]
    core = SimpleNamespace(replicas=dict(enumerate(replicas)), metadata=SimpleNamespace(deleted=set()))
    rows = asyncio.run(failures.failing_spaces(core, sees_names=True))
    assert rows == [{"space": "a", "keys": list("12345"), "kept": True}]


async def test_pages_list_every_failure_once_in_the_order_of_the_hash_ranges():
    keys = {1: "de", 2: "", 3: "abc", 4: "f"}
    ends = {0: 0, 1: 30, 2: 20, 3: 10, 4: 40}

    async def find(method, shard, request):
        page = [key for key in keys[shard] if key > request.after][:2]
        return FindFailuresResponse(tuple(map(ListedFailure, page)), page[-1] if len(page) == 2 else "")

    shards = [SimpleNamespace(shard=shard, end=end) for shard, end in ends.items()]
    routing = SimpleNamespace(map=SimpleNamespace(shards=shards))
    core = SimpleNamespace(metadata=SimpleNamespace(space=str), routing=routing)
    context = SimpleNamespace(core=core, leaders=SimpleNamespace(call=find))
    token = ""
    for listed in ("ab", "c", "de", "f"):
        page = await failures.list_failures(context, {"space": "a", "key": "", "page_token": token})
        token = page["next_page_token"]
        assert ("".join(each["key"] for each in page["failures"]), bool(token)) == (listed, listed != "f")


async def test_the_failures_of_a_document_include_the_count_of_those_that_were_not_kept():
    admin = Admin()
    admin.client.create("a")
    admin.core.replicas[1].cache.get("tally", "a").failed = replace(FAILED, dropped=Dropped((1, 9), 8, 4))
    kept = {"key": "a", "position": {"epoch": 1, "index": 2}, "time_ms": 3, "dropped": 0}
    kept |= {"kind": "alarm", "channel": "ring", "peer": FAILED.kept[0].call.peer, "error_id": "e"}
    dropped = {"key": "a", "position": {"epoch": 1, "index": 9}, "time_ms": 8, "dropped": 4}
    dropped |= {"kind": "", "channel": "", "peer": "", "error_id": ""}
    assert await admin.call("ListFailures", space="tally", key="a") == {"failures": [kept, dropped], "next_page_token": ""}


async def test_a_request_for_failures_that_names_nothing_valid_is_refused():
    admin = Admin()
    for error, space, key in [
        (UnknownSpace, "other", ""),
        (InvalidName, "tally", "a" * 9_999),
        (UnknownDocument, "tally", "a"),
    ]:
        with pytest.raises(error):
            await admin.call("ListFailures", space=space, key=key)
    with pytest.raises(InvalidRequest, match="must specify the position"):
        await admin.call("ResolveFailure", document={"space": "tally", "key": "a"})
    order = {"document": {"space": "tally", "key": "a"}, "position": {"epoch": 1, "index": 1}}
    with pytest.raises(InvalidRequest, match="mutually exclusive"):
        await admin.call("ResolveFailure", **order, dismiss=True, not_run=True)


async def test_a_leader_refuses_to_list_documents_that_its_shard_does_not_have():
    admin = Admin(shards=2)
    elsewhere = next(key for key in "abcdefgh" if admin.world.shard_of(key) == 2)
    with pytest.raises(StaleRoute):
        await failures.find_failures_as_leader(admin.context, FindFailuresRequest(1, "tally", elsewhere))
    with pytest.raises(Unavailable, match="was just split"):
        await failures.find_failures_as_leader(admin.context, FindFailuresRequest(1, "tally", end=HASH_SPACE))


async def test_a_leader_lets_other_work_run_between_the_documents_that_it_lists():
    admin = Admin()
    admin.client.create("a")
    ran = []
    asyncio.get_running_loop().call_soon(ran.append, "other work")
    await failures.find_failures_as_leader(admin.context, FindFailuresRequest(1, "tally", "a"))
    assert ran == ["other work"]


async def test_a_page_ends_with_the_document_that_fills_it(monkeypatch):
    monkeypatch.setattr(failures, "FAILURES_PER_PAGE", 2)
    admin = Admin()
    admin.client.create(*"abc")
    cache = admin.core.replicas[1].cache
    for key in "abc":
        live = cache.unsaved["tally", key] = cache.get("tally", key)
        live.failed = FAILED
    first = await failures.find_failures_as_leader(admin.context, FindFailuresRequest(1, "tally"))
    second = await failures.find_failures_as_leader(admin.context, FindFailuresRequest(1, "tally", after=first.after))
    assert [[each.key for each in page.failures] for page in (first, second)] == [["a", "b"], ["c"]]
