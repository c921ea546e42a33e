"""Tests for which responses of its peers let a node start, and for how long it waits for them."""

import asyncio
import ssl
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cluster.errors import IdentityFenced, InvitationInvalid, ReleaseMismatch, SettingsMismatch, Unavailable, WrongCluster
from cluster.foundation.config import InitialNode
from cluster.node.membership import start_check
from cluster.node.membership.cluster_file import ClusterFile
from cluster.node.membership.data_directory import STORE, identity_for_joining
from cluster.node.membership.join_client import JoinResponse
from cluster.node.membership.start_check import CHECK_S, ask_to_start
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.membership.founding import PORTS, configured
from tests.node.membership.registries import OWN
from tests.skipped_time import elapsed_s, run

PERMISSION = JoinResponse(OWN, ClusterMetadata(), b"")
SILENCE = object()


def failed_handshake(cause):
    error = Unavailable("the handshake failed")
    error.__cause__ = cause()
    return error


def credentials(former=()):
    return SimpleNamespace(
        for_introduction=lambda *_: "shown", renew=lambda *_: "renewed", secrets=SimpleNamespace(former=former)
    )


class Peers:
    """The peers of the starting node n1, whose hosts are their names.

    asked: the host of each request, and the directory ID that it named.
    waiting: the hosts whose requests are still open.
    """

    def __init__(self, path):
        self.path = path
        self.asked = []
        self.waiting = set()
        self.took_s = None

    def ask(self, answers, credentials=None, join=(), without_tls=SILENCE):
        """Start n1. The nth peer responds after n tenths of a second."""
        self.answers = {f"n{number}": answer for number, answer in enumerate(answers, 2)}
        self.without_tls = without_tls if credentials else None
        nodes = tuple(InitialNode(name, name, *PORTS) for name in ("n1", *self.answers))
        config = replace(configured(self.path, "n1", host="n1"), join=join)

        async def start():
            try:
                return await ask_to_start(config, self.path, ClusterFile(OWN, nodes, 1, 1, nodes), credentials)
            finally:
                self.took_s = elapsed_s()
                assert not self.waiting, "no request outlives the check"

        return run(start())

    async def introduce_to(self, host, port, config, cluster_id, store, *, starting, shown=None, settings=None):
        assert starting, "the check registers nothing"
        self.asked.append((host, store))
        answer = self.answers[host] if shown else self.without_tls or self.answers[host]
        self.waiting.add(host)
        try:
            await asyncio.sleep(3_600 if answer is SILENCE else (int(host[1:]) - 1) / 10)
        finally:
            self.waiting.remove(host)
        if isinstance(answer, Exception):
            raise answer
        return answer


@pytest.fixture
def peers(tmp_path, monkeypatch):
    peers = Peers(tmp_path)
    monkeypatch.setattr(start_check, "introduce_to", peers.introduce_to)
    return peers


@pytest.mark.parametrize(
    ("is_secure", "answers", "took_s"),
    [
        (False, [Unavailable(), PERMISSION, PERMISSION, SILENCE], 0.2),
        (True, [PERMISSION, PERMISSION, PERMISSION, SILENCE], 0.3),
        (True, [PERMISSION, PERMISSION, SILENCE, SILENCE], CHECK_S),
        (False, [SILENCE], CHECK_S),
    ],
)
def test_one_permission_ends_the_wait_in_a_plain_cluster_and_a_majority_in_a_secure_one(peers, is_secure, answers, took_s):
    assert peers.ask(answers, credentials() if is_secure else None) == ("renewed" if is_secure else None)
    assert peers.took_s == pytest.approx(took_s)


def test_a_node_asks_all_but_itself_about_its_own_directory(peers):
    store = identity_for_joining(peers.path, "n1").store
    (peers.path / STORE).mkdir()
    with pytest.raises(IdentityFenced):
        peers.ask([SILENCE, IdentityFenced()])
    assert sorted(peers.asked) == [("n2", store), ("n3", store)]


def test_a_store_that_lost_its_identity_file_asks_nobody(peers):
    (peers.path / STORE).mkdir()
    assert peers.ask([IdentityFenced()]) is None
    assert peers.asked == []


@pytest.mark.parametrize(
    ("rejection", "without_tls", "cause"),
    [
        (WrongCluster(), None, "its cluster ID differs"),
        (WrongCluster(differences="shard_count differs"), None, "shard_count differs"),
        (InvitationInvalid("it needs an invitation"), None, "it needs an invitation"),
        (failed_handshake(ssl.SSLCertVerificationError), None, "its secrets differ"),
        (failed_handshake(ssl.SSLError), PERMISSION, "it has no secrets"),
        (failed_handshake(ssl.SSLError), WrongCluster(), "it has no secrets"),
    ],
)
def test_an_empty_node_creates_no_cluster_beside_another_one(peers, rejection, without_tls, cause):
    with pytest.raises(WrongCluster) as raised:
        peers.ask([rejection, rejection], credentials(), without_tls=without_tls)
    assert raised.value.message.startswith(f"the initial node at n2:2 already has another cluster ({cause}), so n1 does not")


@pytest.mark.parametrize(
    ("rejection", "without_tls"),
    [
        (ReleaseMismatch(), None),
        (failed_handshake(ConnectionRefusedError), PERMISSION),
        (failed_handshake(ssl.SSLError), Unavailable()),
        (failed_handshake(ssl.SSLError), InvitationInvalid()),
    ],
)
def test_a_failure_that_proves_no_other_cluster_lets_an_empty_node_start(peers, rejection, without_tls):
    own = credentials()
    assert peers.ask([rejection], own, without_tls=without_tls) is own


def test_a_permission_outweighs_a_stranger(peers):
    assert peers.ask([WrongCluster(), PERMISSION], credentials()) == "renewed"


@pytest.mark.parametrize("rejection", [SettingsMismatch, WrongCluster])
def test_other_settings_and_strangers_stop_only_an_empty_node(peers, rejection):
    with pytest.raises(rejection):
        peers.ask([rejection()])
    identity_for_joining(peers.path, "n1")
    assert peers.ask([rejection()]) is None


def test_a_member_stops_if_join_names_a_node_that_is_certainly_of_another_cluster(peers):
    identity_for_joining(peers.path, "n1")
    unverified = failed_handshake(ssl.SSLCertVerificationError)
    for rejection in (WrongCluster(), unverified):
        with pytest.raises(WrongCluster):
            peers.ask([rejection], credentials(), join=("n2:2",))

    for own, join in ((credentials(former=["rotated"]), ("n2:2",)), (credentials(), ())):
        assert peers.ask([unverified], own, join=join) is own
