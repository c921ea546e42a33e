"""Tests for whom `SplitBrainDetector` probes, and for which claims and rejections stop its node."""

import asyncio

import pytest

from cluster.errors import IdentityFenced, NodeRemoved, Unavailable, WrongCluster
from cluster.node.membership.split_brain import CONTESTED, PROBE_INTERVAL_S, PROBE_TIMEOUT_S, SplitBrainDetector
from cluster.node.transport.peer_wire import NameClaim
from cluster.shard.map.nodes import MembershipState
from tests.node.membership.registries import OTHER, OWN, core_with, directory_of, introduction_from, member
from tests.skipped_time import run_for

SEED = ("seed", 7401)
PAIR = (member("n1"), member("n2"))


class Prober:
    """The detector of n1, with `SEED` in its setting `join`.

    answers: the error with which each host rejects a probe, or a coroutine function that responds to it.
    """

    def __init__(self, core, **answers):
        self.answers = answers
        self.probed = []
        self.fences = []
        self.detector = SplitBrainDetector(OWN, core, [SEED], self._probe, self.fences.append, is_at_origin=True)

    async def _probe(self, host, port):
        self.probed.append((host, port))
        answer = self.answers.get(host)
        if isinstance(answer, Exception):
            raise answer
        if answer is not None:
            await answer()

    def run(self, rounds=1):
        run_for((rounds + 0.5) * PROBE_INTERVAL_S, self.detector.probe_silent_members())


def claiming(created_ms, directory=""):
    """Return the probe of a serving cluster with another ID that lists n1."""
    return introduction_from("n2", OTHER, claim=NameClaim("n1", directory, 7402, created_ms, True))


def test_only_a_contested_rejection_fences_the_prober():
    for answer in (None, WrongCluster("unrelated", found="ff"), Unavailable(), NodeRemoved(), IdentityFenced(contested="n2")):
        prober = Prober(core_with(*PAIR), n2=answer)
        prober.run(rounds=2)
        assert (prober.probed, prober.fences) == ([("n2", 7401)] * 2, []), repr(answer)

    prober = Prober(core_with(*PAIR), n2=WrongCluster("n2 belongs to an older cluster", **{CONTESTED: "n2"}))
    prober.run()
    (fence,) = prober.fences
    assert (type(fence), fence.details) == (IdentityFenced, {"node": "n1"})
    assert fence.message == (
        "initial_nodes created a second cluster: n2 belongs to an older cluster; this node stops so that clients cannot "
        "use both"
    )


def test_a_member_that_never_responds_does_not_hide_the_rejection_of_another():
    prober = Prober(core_with(*PAIR, member("n3")), n2=asyncio.Event().wait, n3=WrongCluster(contested="n3"))
    run_for(1.5 * PROBE_INTERVAL_S + PROBE_TIMEOUT_S, prober.detector.probe_silent_members())
    assert len(prober.fences) == 1


def test_only_silent_members_that_are_still_trusted_are_probed():
    nodes = [member(name) for name in ("n1", "heard", "absent", "mute", "stolen")]
    nodes.append(member("removed", standing=MembershipState.REMOVED))
    prober = Prober(core_with(*nodes, connected={"heard", "mute"}, unanswering={"mute"}, distrusted={"stolen"}))
    prober.run()
    assert prober.probed == [("absent", 7401), ("mute", 7401)]


def test_the_only_member_fails_without_a_fence_if_join_names_another_cluster():
    rejection = WrongCluster("unrelated")
    prober = Prober(core_with(member("n1")), seed=rejection)
    with pytest.raises(WrongCluster) as raised:
        prober.run()
    assert (raised.value, prober.fences) == (rejection, [])


@pytest.mark.parametrize(("nodes", "probed"), [((), []), (PAIR[:1], [SEED] * 2), (PAIR, [])])
def test_join_is_probed_only_by_the_only_member_of_a_cluster(nodes, probed):
    prober = Prober(core_with(*nodes, connected={"n2"}), seed=Unavailable())
    prober.run(rounds=2)
    assert (prober.probed, prober.fences) == (probed, [])


@pytest.mark.parametrize("serves", [False, True])
def test_a_claim_names_the_member_at_an_address_and_the_age_of_the_oldest_entry(serves):
    detector = Prober(core_with(*PAIR, member("n3", since_ms=900), serves=serves)).detector
    assert detector.find_claim("n3", 7401) == NameClaim("n3", directory_of("n3").hex(), 7402, 500, serves)
    assert [detector.find_claim(*address) for address in (("n1", 7401), ("n3", 7402), SEED)] == [None] * 3


def test_the_claim_of_a_newer_cluster_is_contested_and_does_not_fence_the_receiver():
    prober = Prober(core_with(*PAIR))
    with pytest.raises(WrongCluster, match="n1 belongs to an older cluster") as raised:
        prober.detector.check_claim(claiming(created_ms=501))
    assert (raised.value.details, prober.fences) == ({"found": OWN.hex(), CONTESTED: "n1"}, [])


def test_the_claim_of_an_older_cluster_fences_the_receiver_and_is_not_contested():
    prober = Prober(core_with(*PAIR))
    with pytest.raises(WrongCluster, match="n1 holds a separate cluster, and is stopping") as raised:
        prober.detector.check_claim(claiming(created_ms=499))
    assert raised.value.details == {"found": OWN.hex()}
    (fence,) = prober.fences
    assert fence.message.startswith("node 'n2' at 'n2' has n1 as a member of its cluster")


@pytest.mark.parametrize(("nodes", "directory"), [((), ""), ((member("n1", directory=b""),), directory_of("n1").hex())])
def test_a_claim_stops_neither_an_unregistered_node_nor_the_directory_that_it_names(nodes, directory):
    prober = Prober(core_with(*nodes))
    prober.detector.check_claim(claiming(499, directory))
    assert prober.fences == []
