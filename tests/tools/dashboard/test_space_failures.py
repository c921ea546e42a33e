"""Tests for what the dashboard reports about the failures of a space."""

import pytest

from cluster.errors import PermissionDenied, Unavailable
from cluster.shard.model.entries import TIME_PRINCIPAL
from cluster.tools.dashboard.failures import space_failures
from tests.tools.stub_nodes import StubNodes

ALARM = {"error_id": "a", "channel": "ring", "sender": TIME_PRINCIPAL, "traceback": "  File x, line 3\nKeyError: 'bell'"}
HANDLERS = [
    {"error_id": f"h{number}", "channel": "add", "time_ms": number, "traceback": f"  File x, line 9\nKeyError: {number}"}
    for number in range(25, 0, -1)
]
PENDING = {"key": "main", "kind": "alarm", "channel": "ring", "error_id": "a"}


def nodes_with(recent, pending):
    return StubNodes("n1", "n2", ListSpaceErrors=lambda request: {"errors": recent[: request.limit]}, ListFailures=pending)


async def test_a_frequent_failure_hides_no_other_and_each_occurrence_is_listed():
    found = await space_failures(nodes_with([*HANDLERS, ALARM], {"failures": [PENDING]}).by_name, "shop", 10)
    groups = [(each["channel"], each["state"], len(each["occurrences"])) for each in found["groups"]]
    assert groups == [("add", "failed", 25), ("ring", "pending", 1)]
    assert [(row["what"], row["cause"]) for row in found["pending"]] == [("alarm ring", "KeyError: 'bell'")]


@pytest.mark.parametrize(("pending", "state", "gaps"), [({}, "not pending", 0), (Unavailable("no leader"), "failed", 1)])
async def test_an_alarm_is_shown_as_not_pending_only_if_that_is_known(pending, state, gaps):
    found = await space_failures(nodes_with([ALARM], pending).by_name, "shop", 10)
    assert (found["groups"][0]["state"], len(found["gaps"])) == (state, gaps)


@pytest.mark.parametrize(("limit", "keys", "more"), [(2, "ab", True), (3, "abc", False)])
async def test_pending_commands_are_continued_across_pages_without_repeats(limit, keys, more):
    pages = {"": ("", "1"), "1": ("ab", "2"), "2": ("bc", "")}

    def page(request):
        listed, token = pages[request.page_token]
        return {"failures": [PENDING | {"key": key} for key in listed], "next_page_token": token}

    found = await space_failures(nodes_with([], page).by_name, "shop", limit)
    assert ("".join(row["key"] for row in found["pending"]), found["more"]) == (keys, more)


async def test_a_silent_node_and_a_denial_are_gaps():
    nodes = nodes_with([], {})
    nodes.down = {"n2"}
    assert (await space_failures(nodes.by_name, "shop", 10))["gaps"] == ["cannot list the recent failures on n2: no response"]
    nodes.answers["n1"]["ListFailures"] = PermissionDenied("needs a role")
    assert (await space_failures(nodes.by_name, "shop", 10))["gaps"] == ["needs a role"]
