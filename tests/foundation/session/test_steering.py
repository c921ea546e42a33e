"""Tests for the policy that sends pages to the leaders of their rooms, together with the spreading of clients."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from cluster.foundation.session.spreading import RULES
from cluster.foundation.session.steering import Page, Steering
from tests.foundation.session.leaders import Leaders


class Cluster:
    """Gateways that all decide at the same moment, and numbered pages that follow their requests."""

    def __init__(self, gateways: str = "abc", **leaders: str) -> None:
        self.policies = {gateway: Steering() for gateway in gateways}
        self.leaders = leaders
        self.pages: list[Page] = []
        self.since_ms: list[float] = []
        self.asked: Counter[int] = Counter()
        self.now_ms = 0.0
        self.source = random.Random(1)

    @property
    def served(self) -> Counter[str]:
        return Counter(page.dialed for page in self.pages)

    @property
    def forwarded(self) -> int:
        return sum(self.leaders[key] != page.dialed for page in self.pages for _, key in page.watched)

    def join(self, gateway: str, *keys: str) -> None:
        self.pages.append(Page(b"%d" % len(self.pages), gateway, [("chat", key) for key in keys]))
        self.since_ms.append(self.now_ms)

    def fill(self, entries: str, leaders: str) -> None:
        """Add 150 rooms of four pages."""
        for room in range(150):
            self.leaders[str(room)] = leaders[room % len(leaders)]
            for _ in range(4):
                self.join(self.source.choice(entries), str(room))

    def run(self, rounds: int, *, reachable: bool = True) -> None:
        for _ in range(rounds):
            self.now_ms += RULES.stays_ms / 4
            before, served = list(self.pages), self.served
            for here, policy in self.policies.items():
                pages = {number: page for number, page in enumerate(before) if page.dialed == here}
                since_ms = {number: self.since_ms[number] for number in pages}
                others = [(other, served[other]) for other in self.policies if other != here]
                steps = policy.moves(since_ms, pages, Leaders(here, self.leaders), others, self.now_ms, self.source)
                moves = list(filter(None, steps))
                assert len(moves) <= RULES.asked_max
                for number, target in moves:
                    self.asked[number] += 1
                    self.since_ms[number] = self.now_ms
                    self.pages[number] = before[number]._replace(dialed=target if reachable else here)


@pytest.mark.parametrize(("gateways", "entries"), [("abc", "abc"), ("abc", "a"), ("abcdefghijkl", "abcdefghijkl")])
def test_forwarding_ends_after_one_move_per_page(gateways: str, entries: str) -> None:
    cluster = Cluster(gateways)
    cluster.fill(entries, gateways)
    forwarded = cluster.forwarded
    cluster.run(12)
    assert cluster.forwarded == 0
    assert cluster.asked.total() == forwarded > 350


@pytest.mark.parametrize(("entries", "at_leader"), [("abc", 250), ("a", 300)])
def test_steering_and_spreading_converge_when_one_node_leads_everything(entries: str, at_leader: int) -> None:
    cluster = Cluster()
    cluster.fill(entries, "a")
    cluster.run(20)
    assert cluster.served["a"] == pytest.approx(at_leader, abs=1)
    assert max(cluster.asked.values()) == 1


@pytest.mark.parametrize(("at_once", "moved"), [(60, 0), (2, 2 * RULES.viewers_max)])
def test_a_large_audience_stays_spread_however_slowly_it_arrives(at_once: int, moved: int) -> None:
    cluster = Cluster(show="a")
    for _ in range(300):  # so that the leader's share is not the limit
        cluster.join(cluster.source.choice("abc"))
        cluster.join(cluster.source.choice("abc"))
    for _ in range(60 // at_once):
        for gateway in "bc" * at_once:
            cluster.join(gateway, "show")
        cluster.run(2)
    assert cluster.asked.total() == moved


def test_a_popular_document_does_not_keep_a_page_from_its_room() -> None:
    cluster = Cluster(room="b", show="c")
    cluster.join("a", "room", "show")
    for _ in range(RULES.viewers_max + 1):
        cluster.join("a", "show")
    cluster.run(4)
    assert cluster.served == {"a": RULES.viewers_max + 1, "b": 1}


@pytest.mark.parametrize("keys", ["", "lobby", "room lobby", "room other", "room local", "room leaderless", "drained"])
def test_a_page_stays_unless_all_its_documents_allow_the_move(keys: str) -> None:
    cluster = Cluster(room="b", lobby="b", other="c", local="a", drained="d")
    cluster.join("a", *keys.split())
    cluster.run(3)
    assert not cluster.asked


@pytest.mark.parametrize(("session", "others"), [(b"", "bc"), (b"1", "bb")], ids=["cannot resume", "shared address"])
def test_a_page_stays_if_it_could_not_continue_at_the_leader(session: bytes, others: str) -> None:
    steering, pages, leaders = Steering(), {1: Page(session, "a", [("chat", "room")])}, Leaders("a", {"room": "b"})
    for _ in range(3):
        assert not any(steering.moves({1: 0.0}, pages, leaders, [(each, 0) for each in others], 0.0, random.Random(1)))


def test_a_page_follows_a_leader_only_once_it_is_stable() -> None:
    cluster = Cluster()
    cluster.join("a", "room")
    for leader in "bcbabc":
        cluster.leaders["room"] = leader
        cluster.run(1)
    assert not cluster.asked
    for leader in "cab":
        cluster.leaders["room"] = leader
        cluster.run(6)
        assert cluster.served == {leader: 1}


def test_a_page_that_cannot_reach_its_leader_is_redirected_only_once() -> None:
    cluster = Cluster()
    cluster.join("a", "room")
    for leader in "bc":
        cluster.leaders["room"] = leader
        cluster.run(20, reachable=False)
    assert cluster.asked.total() == 1


def test_a_round_can_pause_between_any_two_lookups(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, lookups = Cluster(), [0]
    cluster.fill("a", "b")

    def counted(answer: object) -> object:
        lookups[-1] += 1
        return answer

    monkeypatch.setattr(Leaders, "leader", lambda *_: counted("b"))
    monkeypatch.setattr(Leaders, "pins_viewers", lambda *_: counted(False))
    pages = dict(enumerate(cluster.pages))
    for _ in Steering().moves(dict.fromkeys(pages, 0.0), pages, Leaders("a", {}), [("b", 0)], 0.0, cluster.source):
        lookups += [0]
    assert (sum(lookups), max(lookups)) == (len(cluster.leaders) + len(pages), 1)
