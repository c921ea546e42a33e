"""Tests for the validation and the listing of authorities that have an issuer. The keys are given, so nothing is fetched."""

import json

import pytest

from cluster.errors import ConsentRequired, InvalidRequest
from cluster.foundation.security.key_sets import read_key_set
from cluster.node.admin import access
from cluster.node.admin.access import AUDIENCES_MAX
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.foundation.security.providers import auth0
from tests.node.admin.admin_node import Node
from tests.node.admin.full_requests import full_request

PROVIDER = auth0("https://127.0.0.1")
KEYS = json.dumps(PROVIDER.key_set).encode()
ISSUER = {"issuer": PROVIDER.issuer, "audience": PROVIDER.audience, "spaces": []}


async def add(node, **fields):
    usual = full_request("AddAuthority", name="acme", keys=KEYS, **ISSUER)
    return await node.add_authority(usual | fields)


async def add_with_consent(node, **fields):
    with pytest.raises(ConsentRequired) as refused:
        await add(node, **fields)
    return await add(node, **fields, consent=refused.value.details["digest"])


@pytest.fixture
def fetched_keys(monkeypatch):
    async def fetch_keys(url, ca):
        return read_key_set(KEYS)

    monkeypatch.setattr("cluster.node.issuer_keys.fetch_keys", fetch_keys)


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({"issuer": "", "email_if": ["hd"]}, "selecting claims requires an issuer"),
        ({"groups": ["staff"]}, "require each other"),
        ({"issuer": "", "other_audiences": ["app"]}, "`moved_from` require an issuer"),
        ({"audience": "account"}, "audience mapper"),
        ({"other_audiences": ["account"]}, "audience mapper"),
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


async def test_a_switch_to_fetched_keys_reports_that_the_given_ones_are_removed(fetched_keys):
    node = Node()
    await add(node)
    assert (await add_with_consent(node, keys=b""))["removed"] == [{"name": "keys", "value": ""}]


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
    assert (await add_with_consent(node))["removed"] == [{"name": "spaces", "value": "chat"}]


@pytest.mark.parametrize(
    ("first", "second", "effect"),
    [
        ({"spaces": ["a", "b"]}, {}, "can use every space.*--spaces a,b"),
        ({"email_if": ["verified", "hd"]}, {"email_if": ["verified"]}, "that hd does not confirm"),
        ({}, {"keys": b""}, "any key"),
        ({"keys": b"", "ca": "PEM"}, {"keys": b""}, "every public CA"),
        ({"spaces": ["a"]}, {"spaces": ["a", "b"]}, None),
        ({"email_if": ["hd"], "groups_claim": "roles", "groups": ["*"], "client_id": "web"}, {}, None),
    ],
)
async def test_a_repetition_lifts_a_restriction_only_with_consent(fetched_keys, first, second, effect):
    node = Node()
    await add(node, **first)
    before = node.current
    if effect is None:
        assert (await add(node, **second))["changed"]
        return
    with pytest.raises(ConsentRequired, match=effect):
        await add(node, **second)
    assert node.current == before
    assert (await add_with_consent(node, **second))["changed"]


@pytest.mark.parametrize("fields", [{}, {"issuer": "", "audience": ""}], ids=["issuer", "cluster"])
async def test_the_tokens_of_a_removed_authority_return_only_with_consent(fields):
    node = Node()
    await add(node, **fields)
    await access.remove_authority(node.context, {"name": "acme", "reason": "stolen"})
    assert (await add_with_consent(node, **fields))["changed"]
    assert not (await add(node, **fields))["changed"]


async def test_a_restriction_that_is_committed_after_the_plan_is_not_lifted(monkeypatch):
    monkeypatch.setattr(ClusterMetadata, "log_version", 9)
    node = Node()
    await add(node)
    prepared = await access.prepare_authority(node.context, full_request("AddAuthority", name="acme", keys=KEYS, **ISSUER))
    await add(node, spaces=["chat"])
    with pytest.raises(InvalidRequest, match="changed concurrently"):
        await prepared.run()
    assert node.current.access.authority("acme").spaces == ("chat",)
