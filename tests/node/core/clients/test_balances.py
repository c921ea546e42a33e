"""Tests for balances: when a space exhausts its balance, reads continue and writes are rejected until it is funded again."""

from __future__ import annotations

import base64
import math
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import cluster.node.admin.account
from cluster.documents.deploy.bundle import from_path, from_source
from cluster.documents.runtime import Settings
from cluster.errors import (
    BalanceExhausted,
    BudgetExceeded,
    HandlerFailed,
    HandlerRefused,
    PermissionDenied,
    Unavailable,
    UnknownChannel,
)
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import ShardId
from cluster.node.core.clients.balances import NEW_DAY_MS
from cluster.shard.model.usage import ACCOUNTS, MESSAGE_STEPS, Lease
from cluster.shard.proposals import alarms
from tests.node.core.alarm_cluster import AnyLoader, Worker
from tests.node.core.tally import session_id
from tests.node.core.world import SimulatedNode, World, failure_of

pytestmark = pytest.mark.slow

SPACE = "shop"
SOURCE = """
from datetime import timedelta
from cluster import Command, Document, Maybe, Principal, Refused, field, on, read

class Closed(Refused):
    pass

class Shop(Document, on_missing="create"):
    sold: int = field.public(0)

    @read.gate
    def is_customer(self, who: Principal) -> bool:
        return who.agent != "stranger"

    @read.view
    def slow(self, seconds: int = 0) -> int:
        return sum(1 for _ in range(seconds * 1_000))

    @on.message
    def sell(self, ctx: Command) -> None:
        self.sold += 1

    @on.message
    def refuse(self, ctx: Command) -> None:
        self.sold += 1
        raise Closed()

    @on.message
    def spin(self, ctx: Command) -> None:
        self.sold += 1
        while True:
            pass

    @on.message
    def crash(self, ctx: Command) -> None:
        for _ in range(500):
            pass
        raise ValueError

    @on.message
    def order(self, ctx: Command) -> None:
        ctx.after(timedelta(seconds=1), self.deliver)

    @on.alarm
    def deliver(self, ctx: Command) -> None:
        self.sold += 100

    @on.message
    def bill(self, ctx: Command) -> None:
        ctx.ask(Principal("bob", "acme"), "pay", self.paid, timedelta(hours=1))

    @on.answer
    def paid(self, ctx: Command, receipt: Maybe[str]) -> None:
        pass
"""
LEASE = 500
STEPS = Settings().steps_max
ACCOUNT = from_path(Path(cluster.node.admin.account.__file__)).encode()


class Shops:
    """A cluster in which nodes have small leases, with a client at each node."""

    def __init__(self, **options: Any) -> None:
        self.world = World(loader=lambda node: AnyLoader(), **options)
        self.client = self.world.start()
        for space, bundle in ((ACCOUNTS, ACCOUNT), (SPACE, from_source(SOURCE).encode())):
            self.world.tell_system("deploy", {"space": space, "bundle": base64.b64encode(bundle).decode()})
        self.settle()
        self.send("sell")  # creates the document
        before = self.used
        self.send("sell")
        self.cost = self.used - before

    def settle(self) -> None:
        """Until all nodes know what is decided."""
        version = self.world.leader_of(ShardId(0)).core.metadata.current.version
        self.world.run_until(lambda: all(node.core.metadata.current.version >= version for node in self.running))
        for node in self.running:
            node.core.context.usage.lease_steps = LEASE

    def fund(self, steps: int, **more: object) -> None:
        self.world.tell_system("fund", {"space": SPACE, "steps": steps, **more})
        self.settle()

    def send(self, channel: str, key: str = "a", **more: Any) -> Reply:
        client = self.world.client(self.running[0].name)
        return client.insist(Kind.SEND, key, channel, {}, space=SPACE, **more)

    def sell_out(self) -> int:
        """Sell until that is refused. Returns how often it was not."""
        for sold in range(1_000):
            reply = self.send("sell")
            if reply.failure is not None:
                assert reply.failure.reason == BalanceExhausted.reason
                assert (reply.failure.applied, reply.failure.details) == ("no", {"space": SPACE})
                return sold
        raise AssertionError("it is never used up")

    def sold(self) -> int:
        return int(self.client.result(Kind.READ, "a", "", None, space=SPACE)["sold"])

    @property
    def running(self) -> list[SimulatedNode]:
        return [node for node in self.world.nodes.values() if node.up]

    @property
    def used(self) -> int:
        """What all nodes have counted."""
        return sum(
            node.core.context.usage.spaces[SPACE].steps for node in self.running if SPACE in node.core.context.usage.spaces
        )


def test_a_space_writes_until_its_balance_is_exhausted_and_resumes_when_funded() -> None:
    shops = Shops()
    shops.fund(100 * shops.cost)
    first = shops.sell_out()
    assert 100 <= first <= 100 + LEASE // shops.cost + 1
    assert shops.sold() == first + 2, "reads go on"
    shops.fund(50 * shops.cost)
    assert shops.send("sell").failure is None, "it goes on at once"
    second = 1 + shops.sell_out()
    assert 150 <= first + second <= 150 + LEASE // shops.cost + 1, "what was owed is paid from the new balance"


def test_a_retry_gets_its_original_response_after_the_balance_is_exhausted() -> None:
    shops = Shops(nodes=1, shards=1)
    shops.fund(10 * shops.cost)
    session, key = session_id(1), session_id(2)
    sent = [{"session": session, "sequence": 1}, {"session": key}]
    first = [shops.client.insist(Kind.SEND, "a", "sell", {}, space=SPACE, **more) for more in sent]
    assert [reply.failure for reply in first] == [None, None]
    sold = 4 + shops.sell_out()
    sent = [sent[1], sent[0], {"session": session, "sequence": 2}]
    together = [shops.client.operation(Kind.SEND, "a", "sell", {}, space=SPACE, **more) for more in sent]
    shops.client.submit_all(*together)
    shops.world.run_until(lambda: all(operation.id in shops.client.replies for operation in together))
    by_key, by_session, new = (shops.client.replies[operation.id][0] for operation in together)
    assert [by_session.failure, by_key.failure] == [None, None]
    assert [by_session.index, by_key.index] == [reply.index for reply in first]
    assert failure_of(new).reason == BalanceExhausted.reason, "the message after a repeated one is new"
    assert shops.sold() == sold


@pytest.mark.parametrize(
    ("channel", "reason", "least", "most"),
    [
        ("spin", BudgetExceeded.reason, STEPS, STEPS),
        ("crash", HandlerFailed.reason, 500, 2_000),
        ("refuse", HandlerRefused.reason, 1, 20),
    ],
)
def test_a_handler_that_fails_is_charged_once(channel: str, reason: str, least: int, most: int) -> None:
    shops = Shops(shards=1)
    shops.fund(10 * STEPS)
    sold, before = shops.sold(), shops.used
    owed = {node.name: node.core.context.usage.leases[SPACE].used for node in shops.running}
    for count in (1, 2, 3):
        assert failure_of(shops.send(channel, principal="eve@acme")).reason == reason
        cost = (shops.used - before) / count
        assert MESSAGE_STEPS + least <= cost <= MESSAGE_STEPS + most
    assert shops.sold() == sold, "it has changed nothing"
    (leader,) = [node for node in shops.running if SPACE in node.core.context.usage.spaces]
    assert leader.core.context.usage.spaces[SPACE].principals.by_name["eve@acme"] == 3 * cost
    assert leader.core.context.usage.leases[SPACE].used - owed[leader.name] == 3 * cost


def test_runaway_handlers_exhaust_the_balance() -> None:
    shops = Shops(nodes=1, shards=1)
    shops.fund(3 * STEPS)
    reasons = [failure.reason for _ in range(5) if (failure := shops.send("spin").failure)]
    assert reasons == [BudgetExceeded.reason] * 3 + [BalanceExhausted.reason] * 2


def test_a_denied_sender_is_charged_for_the_gate_and_the_message() -> None:
    shops = Shops(nodes=1, shards=1)
    before = shops.used
    assert failure_of(shops.send("sell", principal="stranger@acme")).reason == PermissionDenied.reason
    assert MESSAGE_STEPS < shops.used - before < shops.cost


def test_a_command_rejected_before_it_is_logged_costs_nothing() -> None:
    shops = Shops(nodes=1, shards=1)
    before = shops.used
    assert failure_of(shops.send("steal")).reason == UnknownChannel.reason
    assert shops.used == before


def test_a_view_is_charged_to_its_space_while_it_has_a_balance() -> None:
    shops = Shops(nodes=1, shards=1)
    shops.fund(10_000)
    usage = shops.running[0].core.context.usage
    before, owed = shops.used, usage.leases[SPACE].used

    def read(seconds: int) -> None:
        asked = b'{"slow":{"seconds":%d}}' % seconds
        shops.client.result(Kind.READ, "a", "", asked, space=SPACE, principal="rita@acme")

    read(1)
    cost = shops.used - before
    assert 1_000 < cost < 10_000
    use = usage.spaces[SPACE]
    assert (use.read, use.principals.by_name["rita@acme"], usage.leases[SPACE].used - owed) == (cost, cost, cost)
    read(1)
    assert shops.used - before == cost, "nothing has changed, so nothing runs again"
    shops.sell_out()
    owed = usage.leases[SPACE].used
    read(3)
    assert use.read > 3 * cost, "it is counted"
    assert usage.leases[SPACE].used == owed, "readers do not use up the next payment"


def test_a_read_that_would_create_its_document_is_refused_until_the_space_is_funded() -> None:
    shops = Shops(nodes=1, shards=1)
    shops.fund(10 * shops.cost)
    shops.sell_out()
    for _ in range(2):
        assert failure_of(shops.client.call(Kind.READ, "new", "", None, space=SPACE)).reason == BalanceExhausted.reason
    shops.fund(100 * shops.cost)
    assert shops.client.insist(Kind.READ, "new", "", None, space=SPACE).failure is None


def test_alarms_wait_for_a_payment() -> None:
    shops = Shops(nodes=1, shards=1)
    shops.fund(10 * shops.cost)
    assert shops.send("order").failure is None
    sold = 2 + shops.sell_out()
    shops.world.run(5_000)
    assert shops.sold() == sold
    shops.fund(100 * shops.cost)
    shops.world.run_until(lambda: shops.sold() == sold + 100)


def test_asks_wait_for_a_payment() -> None:
    """No answer is accepted without a balance, so workers would work in vain."""
    shops = Shops(nodes=1, shards=1)
    shops.fund(10 * shops.cost)
    assert shops.send("bill").failure is None
    shops.sell_out()
    worker = Worker(shops.world, shops.client, space=SPACE)
    assert worker.take(1) == []
    waits = worker.order(wait=True)
    shops.world.run(3_000)
    assert waits not in shops.client.replies
    shops.fund(100 * shops.cost)
    shops.world.run(1_500)
    assert waits in shops.client.replies
    assert worker.take(1) == [("a", "pay", 1)]


def test_a_worker_that_waits_for_a_payment_wakes_no_shard_without_asks() -> None:
    """It waits at every shard."""
    shops = Shops(nodes=1, shards=1)
    shops.fund(10 * shops.cost)
    shops.sell_out()
    worker = Worker(shops.world, shops.client, space=SPACE)
    worker.order(wait=True)
    shops.world.run(100)
    assert shops.client.node.core.replicas[worker.shard].proposer.due_ms == math.inf


def test_many_alarms_that_wait_for_a_payment_delay_no_other_space(monkeypatch: pytest.MonkeyPatch) -> None:
    """There are enough of them to fill the heap."""
    monkeypatch.setattr(alarms, "HEAP_MAX", 4)
    monkeypatch.setattr(alarms, "PREPARED_AT_ONCE", 2)
    shops = Shops(nodes=1, shards=1)
    shops.client.deploy("other", from_source(SOURCE).encode())
    shops.fund(40 * shops.cost)
    keys = "abcdefgh"
    for key in keys:
        assert shops.send("order", key).failure is None
    shops.client.result(Kind.SEND, "a", "order", {}, space="other")
    shops.sell_out()
    shops.client.node.core.replica_set.save_records(None)
    shops.world.run(1_500)
    assert shops.client.result(Kind.READ, "a", "", None, space="other")["sold"] == 100
    shops.fund(100 * shops.cost)
    shops.world.run(2_500)
    assert [shops.client.result(Kind.READ, key, "", None, space=SPACE)["sold"] // 100 for key in keys] == [1] * 8


@pytest.mark.extended
def test_a_restart_grants_nothing_extra_and_loses_one_lease_per_node() -> None:
    shops = Shops()
    shops.fund(100 * shops.cost)
    for _ in range(20):
        assert shops.send("sell").failure is None
    for node in shops.world.nodes.values():
        node.crash()
        node.boot()
    shops.world.run_until(shops.world.settled)
    shops.settle()
    shops.client = shops.world.client("n1")
    rest = shops.sell_out()
    assert 80 - 3 * LEASE // shops.cost <= rest <= 80 + LEASE // shops.cost + 1


def test_without_its_account_a_space_continues_for_one_lease() -> None:
    shops = Shops(shards=3)
    shops.fund(10_000 * shops.cost)
    place = shops.client.node.core.routing.shard_of
    key = next(key for key in map(str, range(100)) if place(SPACE, key) != place(ACCOUNTS, SPACE))
    leader = shops.world.leader_of(place(SPACE, key))
    client = shops.world.client(leader.name)
    assert client.insist(Kind.SEND, key, "sell", {}, space=SPACE).failure is None
    lease = leader.core.context.usage.leases[SPACE]
    shops.world.run(100)
    lease.asked = True  # an answer that never comes
    failures = [client.call(Kind.SEND, key, "sell", {}, space=SPACE).failure for _ in range(3 * LEASE // shops.cost)]
    sent = failures.index(failures[-1])
    assert failures[-1] is not None
    assert (failures[-1].reason, failures[-1].retryable) == (Unavailable.reason, True)
    assert LEASE // shops.cost <= sent <= 2 * LEASE // shops.cost + 2


def test_a_daily_quota_resets_the_next_day() -> None:
    shops = Shops(nodes=1, shards=1)
    shops.fund(0, daily=20 * shops.cost)
    first = shops.sell_out()
    shops.world.now_ms += 86_400_000
    shops.world.run(2 * NEW_DAY_MS)
    second = shops.sell_out()
    assert 20 <= first + second - 20 <= 20 + LEASE // shops.cost + 1, "what was owed counts for the new day"


def test_an_unresponsive_account_is_retried_separately() -> None:
    shops = Shops(nodes=1, shards=1)
    shops.fund(0, daily=5 * shops.cost)
    shops.sell_out()
    (node,) = shops.running

    def asked() -> int:
        account = node.core.replicas[ShardId(1)].cache.peek(ACCOUNTS, SPACE)
        assert account is not None
        return account.index

    before = asked()
    refused = node.core.context.usage.leases["refused"] = Lease()
    refused.paid = 1 << 63  # an account cannot keep that
    node.core.context.usage.wanting["refused"] = None
    shops.world.run(5_000)
    assert asked() <= before + 1


def test_a_space_without_limit_is_counted_and_never_refused() -> None:
    shops = Shops(nodes=1, shards=1)
    shops.fund(5 * shops.cost)
    shops.sell_out()
    shops.fund(0, limited=False)
    for _ in range(2 * LEASE // shops.cost):
        assert shops.send("sell").failure is None


def test_a_quota_set_during_an_account_request_applies_immediately() -> None:
    shops = Shops(nodes=1, shards=1)
    shops.fund(5 * shops.cost)
    shops.sell_out()
    (node,) = shops.running
    usage = node.core.context.usage
    (balance,) = node.core.metadata.current.balances
    shops.world.sync_ms = lambda: 20.0
    usage.wanting[SPACE] = None
    shops.world.run_until(lambda: usage.leases[SPACE].asked)
    usage.adopt_balances([replace(balance, daily=1_000 * shops.cost)])
    shops.world.run(500)
    assert shops.send("sell").failure is None
