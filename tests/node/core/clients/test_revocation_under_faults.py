"""Tests the bound on a revocation's delay, while nodes crash and the network is partitioned."""

from __future__ import annotations

import random

import pytest

from cluster.errors import PermissionDenied
from cluster.foundation.session.operations import Kind
from cluster.shard.model.link_freshness import GRACE_MS, LinkFreshness
from tests.node.core.clients.office import AL, CHECKING_HANDLER, DI, SOURCE, SPACE, Office
from tests.seeds import first_seed, share

pytestmark = pytest.mark.slow

LINK_MS = GRACE_MS + 1_500
"""The delay that each link may add: the grace period, and the time to detect a silent node."""


class Turnover:
    """An office whose only agent is replaced again and again. Former agents keep trying to use the ticket."""

    def __init__(self, seed: int, source: str) -> None:
        self.random = random.Random(seed)
        length, cache_bytes_max = self.random.choice([2, 3]), self.random.choice([1, 1 << 24])
        self.office = Office(length, None, source, nodes=5, shards=3, registry=True, seed=seed, cache_bytes_max=cache_bytes_max)
        self.world, self.client = self.office.world, self.office.client
        self.boss = self.world.client("n3")
        self.guarded = [(Kind.SEND, "note", {"text": ""})]
        if source is SOURCE:
            self.guarded.insert(0, (Kind.READ,))
        self.agents = [AL]
        self.replacing: dict[int, list[str]] = {}
        self.dismissed_ms: dict[str, float] = {}
        self.attempts: list[tuple[int, str, float]] = []

    def fault(self) -> None:
        world, choice = self.world, self.random.randrange(10)
        node = world.nodes[self.random.choice(world.names)]
        if choice == 0 and node.up and node not in (self.client.node, self.boss.node):
            node.crash()
        elif choice == 1:
            world.cut_off(node.name, *self.random.sample(world.names, self.random.choice([1, 2, 4])))
        elif choice == 2:
            self.heal()
        elif choice == 3:  # the ticket's shard and the source's keep their quorums, through n3
            for name in ("n1", "n2"):
                world.cut_off(name, "n4", "n5")

    def heal(self) -> None:
        self.world.boot_all()
        self.world.reconnect()

    def replace_agent(self) -> None:
        agent = f"agent{len(self.agents)}@acme"
        self.replacing[self.boss.submit(Kind.SEND, self.office.org, "employ", {"staff": [agent]}, space=SPACE)] = [*self.agents]
        self.agents.append(agent)

    def try_access(self) -> None:
        for number in [number for number in self.replacing if number in self.boss.replies]:
            former = self.replacing.pop(number)
            for agent in former if self.boss.replies[number][0].failure is None else ():
                self.dismissed_ms.setdefault(agent, self.world.now_ms)
        for agent in self.agents[-4:]:
            kind, *message = self.random.choice(self.guarded)
            number = self.client.submit(kind, self.office.ticket, *message, space=SPACE, principal=agent)
            self.attempts.append((number, agent, self.world.now_ms))
        self.client.submit(Kind.QUERY, "", "Lines", b"", space=SPACE)

    def check(self) -> None:
        """Heal all faults, and check that every attempt got one reply, and that none succeeded too late."""
        self.heal()
        replies = self.client.replies
        self.world.run_until(lambda: all(number in replies for number, _, _ in self.attempts))
        for number, agent, at_ms in self.attempts:
            (reply,) = replies[number]
            late_ms = at_ms - self.dismissed_ms.get(agent, at_ms)
            assert reply.failure or late_ms <= LINK_MS * (len(self.office.chain) - 1), f"{agent} got in after {late_ms} ms"


def run(seed: int, source: str = SOURCE) -> Turnover:
    turnover = Turnover(seed, source)
    turnover.client.submit(Kind.WATCH, turnover.office.ticket, space=SPACE, index=-1)
    for _ in range(30):
        turnover.fault()
        if turnover.random.random() < 0.3:
            turnover.replace_agent()
        turnover.world.run(turnover.random.choice([5, 100, 1_200, 2_500]))
        turnover.try_access()
    turnover.check()
    return turnover


@pytest.mark.extended
@pytest.mark.parametrize("offset", share(range(3), 1))
def test_a_dismissed_agent_loses_access_in_time_and_the_ticket_recovers(offset: int) -> None:
    office = run(first_seed() + offset).office
    office.world.run(3_000)
    office.employ(DI)
    office.world.run(3_000)
    assert (office.outcome(DI), office.outcome(AL)) == ("", PermissionDenied.reason)
    assert office.agents() == len(office.chain) - 1


def test_a_handler_that_checks_a_link_rejects_a_dismissed_agent_in_time() -> None:
    run(first_seed(), CHECKING_HANDLER)


@pytest.mark.extended
def test_the_workload_finds_a_leader_that_does_not_notice_a_lost_source(monkeypatch: pytest.MonkeyPatch) -> None:
    for method in ("suspend", "expire"):
        monkeypatch.setattr(LinkFreshness, method, lambda *given, **named: None)
    with pytest.raises(AssertionError, match="got in after"):
        list(map(run, range(10)))
