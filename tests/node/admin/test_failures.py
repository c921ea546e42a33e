"""Tests that the status and the listing of failed commands are complete, and show keys only to operators."""

import asyncio
from types import SimpleNamespace

import pytest

from cluster.documents.runtime import Call
from cluster.errors import InvalidRequest
from cluster.ids import DocumentId
from cluster.node.admin.spaces import failures
from cluster.shard.model.failed_commands import NO_FAILURES, FailedCommand
from cluster.shard.persistence import failing_documents
from cluster.shard.storage.keys import checkpoint_name
from cluster.tools.dashboard.poller import parts_of
from cluster.tools.status.halts import failure_warnings

FAILED = NO_FAILURES.add(FailedCommand((1, 2), 3, "e", Call("alarm", "ring", "time@moot", "a")))


def cache_with(indexed, unsaved):
    """A shard whose index has these documents, and in which others have gained or lost their failures since."""
    names = sorted(checkpoint_name(DocumentId.parse(each)) for each in indexed)
    changed = [SimpleNamespace(id=DocumentId.parse(each), failed=failed) for each, failed in unsaved.items()]
    return SimpleNamespace(
        list_failing=lambda after, limit: [name for name in names if name > after][:limit],
        unsaved={live.id: live for live in changed},
        busy={},
        unsaved_or_busy=lambda: changed,
    )


CACHE = cache_with(["a/1", "a/2", "a/é", "ab/1", "b/1"], {"a/2": FAILED, "a/3": FAILED, "b/1": NO_FAILURES, "c/1": FAILED})


def test_unsaved_changes_override_the_index():
    assert [failing_documents.spaces(CACHE, limit) for limit in (2, 9)] == [["a", "ab"], ["a", "ab", "c"]]
    assert [failing_documents.keys(CACHE, "a", after, 2) for after in ("", "2", "é")] == [["1", "2"], ["3", "é"], []]


@pytest.mark.parametrize(("sees_names", "named"), [(True, "a/1, a/2, a/3 and others"), (False, "documents of a")])
def test_only_operators_see_keys_and_deleted_spaces_are_not_reported(sees_names, named):
    replica = SimpleNamespace(leads=True, health=SimpleNamespace(may_read=True), cache=CACHE)
    core = SimpleNamespace(replicas={1: replica}, metadata=SimpleNamespace(semantics=8, deleted={"c"}))
    rows = asyncio.run(failures.failing_spaces(SimpleNamespace(core=core), sees_names=sees_names))
    assert [(row["space"], bool(row["keys"])) for row in rows] == [("a", sees_names), ("ab", sees_names)]
    text, remedy = next(failure_warnings(rows))
    assert f"failed in {named}," in text
    assert {"command": "moot doc failures a --repeat"} in parts_of(remedy), "the dashboard offers to copy it"


def test_a_malformed_page_token_is_rejected():
    core = SimpleNamespace(metadata=SimpleNamespace(semantics=8, space=str))
    with pytest.raises(InvalidRequest, match="page token"):
        asyncio.run(failures.list_failures(SimpleNamespace(core=core), {"space": "a", "key": "", "page_token": "x"}))
