"""Tests for which side stops when a second cluster starts, and for what the operator is told."""

import msgspec
import pytest

from cluster.errors import IdentityFenced, WrongCluster
from cluster.foundation.security.tls import newcomer_context
from cluster.node.membership import start_check
from cluster.node.membership.data_directory import FENCED_FILE
from cluster.node.membership.join_client import introduction_of, make_probe
from cluster.node.transport.introduction import fetch_authority, introduce
from cluster.node.transport.peer_wire import NameClaim
from tests.node.membership.founding import comes, rotate, secrets_of
from tests.node.membership.starts import Machines, Start
from tests.seeds import thinned

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("security", thinned(["plain", "secrets_file"], 2))
async def test_a_first_node_that_lost_its_disk_stops_and_stays_stopped(tmp_path, security):
    async with Machines(tmp_path, security) as machines:
        await machines.create("grown")
        await machines.stop("n1", "n2")  # n3 has no quorum, but may have the last copy
        await machines.start(Start("n1", "empty", "init"))
        await comes(lambda: machines.errors)
        assert {name: type(error) for name, error in machines.errors.items()} == {"n1": IdentityFenced}

        await machines.stop("n1", "n3")
        await machines.start(Start("n1", "empty", "init"))
        await comes(lambda: machines.errors or machines.running)
        marker = tmp_path / "empty" / "n1" / FENCED_FILE
        assert f"delete the file {marker}" in machines.errors["n1"].message

        marker.unlink()
        await machines.start(Start("n1", "empty", "init"))
        await comes(lambda: machines.ready)


@pytest.mark.parametrize("security", ["invitation", "secrets_file"], ids=["new secrets", "outdated secrets"])
async def test_a_node_reports_peers_that_it_cannot_authenticate_and_keeps_serving(tmp_path, security):
    async with Machines(tmp_path, security) as machines:
        await machines.create("grown")
        await rotate(machines.running["n2"], stolen=False)
        await comes(lambda: all(secrets_of(each).number for each in machines.running.values()))
        await machines.stop("n1")
        await machines.start(Start("n1", "empty", "init"))
        await comes(lambda: "n1" in machines.ready and machines.running["n1"].transport.list_rejected_hosts())
        assert machines.running["n1"].transport.list_rejected_hosts() == ["127.0.0.1"]
        assert not machines.errors


async def test_a_claim_without_a_node_certificate_stops_nothing(tmp_path):
    async with Machines(tmp_path, "secrets_file") as machines:
        await machines.create("single")
        node = machines.running["n1"]
        address, marker = ("127.0.0.1", node.config.peer_port), tmp_path / "own" / "n1" / FENCED_FILE
        sender = msgspec.structs.replace(introduction_of(node.config, node.storage.cluster_id, bytes(16), 0), node="n2")
        probe = make_probe(sender, NameClaim("n1", "ab" * 16, node.config.gossip_port, 0, serves=True))

        for tls in (None, newcomer_context(await fetch_authority(*address))):
            answer, _ = await introduce(*address, probe, tls)
            assert (answer.cluster_id, answer.metadata, marker.exists()) == ("", b"", False)
        await introduce(*address, probe, secrets_of(node).shown.tls)
        assert marker.exists(), "the same claim counts with a certificate"
        await comes(lambda: machines.errors)


@pytest.mark.parametrize(
    ("existing", "new"),
    thinned(
        [("plain", "plain"), ("plain", "secrets_file"), ("secrets_file", "plain"), ("secrets_file",) * 2, ("invitation",) * 2],
        2,
    ),
)
async def test_an_empty_node_recommends_join_if_a_listed_peer_has_a_cluster(tmp_path, monkeypatch, existing, new):
    monkeypatch.setattr(start_check, "CHECK_S", 20.0)
    async with Machines(tmp_path, existing) as machines:
        await machines.create("single")
        machines.security = new
        await machines.start(Start("n2", "empty", "initial_nodes"))
        await comes(lambda: machines.errors or "n2" in machines.running)
        assert isinstance(machines.errors["n2"], WrongCluster)
        assert f"--join 127.0.0.1:{machines.ports['n1'][1]}" in machines.errors["n2"].message

        machines.security = existing
        await machines.start(Start("n2", "empty", "join"))
        await comes(lambda: "n2" in machines.ready)


@pytest.mark.parametrize(("directory", "serving"), [("own", {"n1"}), ("empty", {"n2", "n3"})])
async def test_the_newer_cluster_stops_if_an_initial_node_turns_out_to_have_another(tmp_path, directory, serving):
    async with Machines(tmp_path, "secrets_file") as machines:
        await machines.create("single")
        await machines.stop("n1")
        for name in ("n2", "n3"):
            await machines.start(Start(name, "empty", "initial_nodes"))
        await comes(lambda: len(machines.ready) == 2)

        await machines.start(Start("n1", directory, "init"))
        await comes(lambda: machines.errors and set(machines.ready) == serving)
        assert serving.isdisjoint(machines.errors)


async def test_a_single_node_stops_when_its_join_address_turns_out_to_be_another_cluster(tmp_path):
    async with Machines(tmp_path, "secrets_file") as machines:
        await machines.create_foreign("n2")
        await machines.start(Start("n2", "foreign", "join"))
        await comes(lambda: machines.ready)
        await machines.start(Start("n1", "empty", "init"))
        await comes(lambda: machines.errors)
        assert {name: type(error) for name, error in machines.errors.items()} == {"n2": WrongCluster}
