"""Tests for the validation and the listing of authorities that have an issuer. The keys are given, so nothing is fetched."""

import json

import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.security.key_sets import read_key_set
from cluster.node.admin import access
from cluster.node.admin.access import AUDIENCES_MAX
from tests.foundation.security.providers import auth0
from tests.node.admin.admin_node import Node
from tests.node.admin.full_requests import full_request

PROVIDER = auth0("https://127.0.0.1")
KEYS = json.dumps(PROVIDER.key_set).encode()
ISSUER = {"issuer": PROVIDER.issuer, "audience": PROVIDER.audience, "spaces": []}


async def add(node, **fields):
    usual = full_request("AddAuthority", name="acme", keys=KEYS, **ISSUER)
    return await access.add_authority(node.context, usual | fields)


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({"issuer": "", "email_if": ["hd"]}, "selecting claims requires an issuer"),
        ({"groups": ["staff"]}, "require each other"),
        ({"issuer": "", "other_audiences": ["app"]}, "`moved_from` require an issuer"),
        ({"audience": ""}, "an issuer requires an audience"),
        ({"other_audiences": ["app", ""]}, "none may be empty"),
        ({"other_audiences": [f"app{number}" for number in range(AUDIENCES_MAX)]}, f"up to {AUDIENCES_MAX} audiences"),
    ],
)
async def test_an_inconsistent_authority_is_refused(fields, why):
    with pytest.raises(InvalidRequest, match=why):
        await add(Node(), **fields)


@pytest.mark.parametrize(
    ("fields", "implied"),
    [({}, {}), ({"other_audiences": ["app"]}, {}), ({"email_if": ["hd"]}, {"groups_claim": "", "groups": []})],
)
async def test_an_authority_is_listed_with_the_settings_that_it_has(fields, implied):
    node = Node()
    await add(node, **fields)
    (listed,) = (await access.list_access(node.context, {}))["authorities"]
    assert listed == {"name": "acme", "by": listed["by"], "since_ms": listed["since_ms"], **ISSUER, **fields, **implied}


async def test_other_audiences_may_list_all_audiences():
    node = Node()
    audiences = [f"app{number}" for number in range(AUDIENCES_MAX)]
    await add(node, audience="", other_audiences=audiences)
    (listed,) = (await access.list_access(node.context, {}))["authorities"]
    assert [listed["audience"], *listed["other_audiences"]] == audiences


async def test_a_switch_to_fetched_keys_reports_that_the_given_ones_are_removed(monkeypatch):
    async def fetch_keys(url, ca):
        return read_key_set(KEYS)

    monkeypatch.setattr("cluster.node.issuer_keys.fetch_keys", fetch_keys)
    node = Node()
    await add(node)
    assert (await add(node, keys=b""))["removed"] == [{"name": "keys", "value": ""}]


async def test_a_node_that_has_missed_a_change_still_reports_what_a_repetition_removes():
    class LaggingNode(Node):
        current = None

        async def catch_up(self):
            self.current = self.cluster.instance.metadata

        async def wait_for_version(self, version):
            await self.catch_up()

    node = LaggingNode()
    await node.catch_up()
    stale = node.current
    await add(node, spaces=["chat"])
    node.current = stale
    assert (await add(node))["removed"] == [{"name": "spaces", "value": "chat"}]
