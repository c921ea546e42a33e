"""Tests that no node or router runs without authentication on a network, or against its settings, unless the operator asks."""

import pytest

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import InitialNode, load
from cluster.foundation.security.secrets import Secrets
from cluster.node.membership.cluster_file import CLUSTER_FILE
from cluster.node.membership.data_directory import SECRETS
from cluster.node.router.node import RouterNode
from tests.node.membership.founding import boot, configured
from tests.node.routers import ROUTER

REACHABLE = [{"host": "0.0.0.0", "advertise": "127.0.0.1"}, {"advertise": "n1.example"}]
ALONE = {"initial_nodes": (InitialNode("n2", "127.0.0.1", 1, 2, 3),), "replication_factor": 1}


async def rejected_setting(starting):
    with pytest.raises(ConfigurationInvalid) as raised:
        await starting
    return raised.value.details["field"]


@pytest.mark.parametrize("address", REACHABLE)
async def test_a_new_node_on_a_network_is_rejected_while_it_can_still_become_secure(tmp_path, address):
    assert await rejected_setting(boot(configured(tmp_path / "j", join=("127.0.0.1:9",), **address))) == "insecure"
    assert await rejected_setting(boot(configured(tmp_path / "d", **ALONE, **address))) == "insecure"
    assert not (tmp_path / "d" / CLUSTER_FILE).exists()

    (tmp_path / "secrets").write_text(Secrets.create().encode())
    secure = await boot(configured(tmp_path / "d", secrets_file=str(tmp_path / "secrets"), **ALONE, **address))
    assert secure.credentials is not None


@pytest.mark.parametrize("address", REACHABLE)
async def test_an_existing_plain_node_needs_the_setting_at_every_start_on_a_network(tmp_path, address):
    await boot(configured(tmp_path / "d", insecure="on", **ALONE, **address))
    assert await rejected_setting(boot(configured(tmp_path / "d", **address))) == "insecure"
    assert (await boot(configured(tmp_path / "d", insecure="on", **address))).credentials is None


@pytest.mark.parametrize(("name", "value"), [("secrets_file", "moot.secrets"), ("init", "secure"), ("invitation", "file")])
async def test_a_plain_node_does_not_ignore_a_request_for_security(tmp_path, name, value):
    await boot(configured(tmp_path / "d", init="on"))
    assert await rejected_setting(boot(configured(tmp_path / "d", insecure="on", **{name: value}))) == name
    assert not (tmp_path / "d" / SECRETS).exists()
    assert (await boot(configured(tmp_path / "d"))).credentials is None


@pytest.mark.parametrize("address", REACHABLE)
async def test_a_router_on_a_network_needs_a_credential_or_the_setting(address):
    assert await rejected_setting(RouterNode(load(None, {}, ROUTER | address)).start()) == "insecure"
