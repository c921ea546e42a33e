"""Tests for the introductions that a member rejects, and for what it tells the sender and its own log."""

import logging
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from cluster.errors import HandlerRefused, IdentityFenced, SettingsMismatch, Unavailable, WrongCluster
from cluster.foundation.security.certificates import CertificateIdentity
from cluster.foundation.session.failures import failure_of
from cluster.node.membership.join_server import JoinServer
from cluster.node.transport.initial_settings import InitialSettings
from cluster.router.auth import audit
from tests.node.membership.registries import NOW_MS, OTHER, OWN, core_with, introduction_from, member
from tests.skipped_time import run

SECRETS = SimpleNamespace(number=0, text="", authority=b"")
NODE = CertificateIdentity("moot://c/node/n2", b"key")
PAIR = (member("n1"), member("n2"))
FOREIGN = f"the data directory belongs to cluster {OTHER.hex()}, but n1 belongs to {OWN.hex()}"
SHARDS = "shard_count is 3 on n1, but 6 on n2"
MISMATCH = SettingsMismatch(f"{SHARDS}, and the cluster was created with the settings of n1")


def settings(nodes="a,b", shards="3"):
    return InitialSettings({"initial_nodes": nodes, "shard_count": shards}, enforced=True)


def answer(introduction, proof=None, nodes=PAIR, **options):
    return run(JoinServer(OWN, core_with(*nodes), None, lambda: NOW_MS, **options).answer(introduction, proof))


def foreign(differences):
    return WrongCluster(f"{FOREIGN}: {differences}", found=OTHER.hex(), differences=differences)


@pytest.mark.parametrize(
    ("secrets", "proof", "is_judged"),
    [
        (None, None, True),
        (SECRETS, NODE, True),
        (SECRETS, None, False),
        (SECRETS, CertificateIdentity(NODE.uri, NODE.key, current=False), False),
        (SECRETS, CertificateIdentity("moot://c/gateway/n2", NODE.key), False),
    ],
)
def test_a_secure_cluster_judges_only_the_probes_of_nodes_with_its_current_secrets(secrets, proof, is_judged):
    judged = []
    probe = introduction_from("n2", OTHER, probe=True)
    response = answer(probe, proof, secrets=secrets, check_claim=judged.append)
    assert judged == ([probe] if is_judged else [])
    assert response.failure == (failure_of(WrongCluster(FOREIGN, found=OTHER.hex())) if is_judged else None)
    assert (response.cluster_id, response.metadata, response.secrets) == ("", b"", "")


@pytest.mark.parametrize(
    ("own", "cluster_id", "theirs", "error"),
    [
        (settings(), OWN, settings(), None),
        (settings(), OWN, None, None),
        (None, OWN, settings(), None),
        (settings(), OWN, settings(shards="6"), MISMATCH),
        (settings(), OTHER, settings(shards="6"), MISMATCH),
        (settings(), OTHER, settings(), foreign("shard_count is derived from `processes` on only one of the two nodes")),
        (settings(), OTHER, settings("a,c"), foreign("initial_nodes is a,b on n1, but a,c on n2")),
        (settings("a"), OTHER, settings("a", "6"), foreign(SHARDS)),
        (settings(), OTHER, None, WrongCluster(FOREIGN, found=OTHER.hex())),
        (None, OTHER, settings(), WrongCluster(FOREIGN, found=OTHER.hex())),
    ],
)
def test_a_rejection_tells_a_fellow_initial_node_with_other_settings_from_another_cluster(own, cluster_id, theirs, error):
    response = answer(introduction_from("n2", cluster_id, settings=theirs), settings=own)
    assert response.failure == (error and failure_of(error))
    assert response.metadata == (b"" if error else b"metadata")


def test_other_settings_are_not_final_before_the_cluster_exists():
    response = answer(introduction_from("n2", OWN, settings=settings(shards="6")), nodes=(), settings=settings())
    error = Unavailable(f"{SHARDS}; a majority of the initial nodes must agree", retry_after_ms=500)
    assert response.failure == failure_of(error)


@pytest.mark.parametrize("secrets", [None, SECRETS])
@pytest.mark.parametrize(
    ("cluster_id", "probe", "level"), [(OTHER, False, "WARNING"), (OTHER, True, "DEBUG"), (OWN, False, "DEBUG")]
)
def test_a_rejection_that_will_recur_is_neither_a_warning_nor_audited(caplog, monkeypatch, secrets, cluster_id, probe, level):
    audited = []
    monkeypatch.setattr(audit, "admin_call", lambda *call: audited.append(call))
    caplog.set_level(logging.DEBUG, "cluster.node.membership")
    answer(introduction_from("n2", cluster_id, probe=probe, key=NODE.key.hex()), NODE, nodes=(), secrets=secrets)
    assert [record.levelname for record in caplog.records] == [level]
    assert audited == ([("", "n2", "Join", {"node_id": "n2"}, "WRONG_CLUSTER")] if secrets and level == "WARNING" else [])


def test_a_node_that_loses_the_race_for_its_name_is_fenced():
    core = core_with(member("n1"))

    async def send(channel, message):
        winner = member("n2", directory=b"w" * 16)
        core.metadata.current = msgspec.structs.replace(core.metadata.current, nodes=(member("n1"), winner))
        raise HandlerRefused("the name is taken")

    server = JoinServer(OWN, core, SimpleNamespace(send=send), lambda: NOW_MS)
    failure = run(server.answer(introduction_from("n2", b""))).failure
    assert (failure.reason, failure.details) == (IdentityFenced.reason, {"node": "n2"})


@pytest.mark.parametrize(("protocol", "regions"), [(8, []), (9, ["eu"])])
def test_a_region_is_registered_only_once_the_previous_release_is_refused(protocol, regions):
    core = core_with(*PAIR)
    core.metadata.current = msgspec.structs.replace(core.metadata.current, protocol=protocol)
    system = SimpleNamespace(send=AsyncMock(return_value={"version": 2}), wait_for_version=AsyncMock())
    response = run(JoinServer(OWN, core, system, lambda: NOW_MS).answer(introduction_from("n2", OWN, region="eu")))
    assert response.failure is None
    assert [call.args[1]["region"] for call in system.send.await_args_list] == regions
