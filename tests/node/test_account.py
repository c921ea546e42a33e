"""Tests for a space's account: each debit by a node applies once, even if the request is repeated or late."""

from __future__ import annotations

from pathlib import Path

import msgspec

import cluster.node.admin.account
from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import CONSTRUCT_CHANNEL, Code, Invocation
from cluster.ids import DocumentId, Principal

DAY_MS = 86_400_000


class Account:
    """One account, without a cluster."""

    def __init__(self) -> None:
        self.program = BundleLoader().load(from_path(Path(cluster.node.admin.account.__file__)).encode())
        self.instance = self.program.new(DocumentId("moot-accounts", "chat"))
        self.day = 1
        assert self.run(CONSTRUCT_CHANNEL).code is Code.OK

    def run(self, channel: str, who: str = "n1@moot", **asked: object):  # type: ignore[no-untyped-def]
        payload = self.program.check(channel, msgspec.json.encode(asked))
        return self.instance.run(Invocation(channel, payload, Principal.parse(who), self.day * DAY_MS, bytes(32), 1, 1))

    def draw(self, node: str, process: int, used: int, paid: int, daily: int = 0) -> list[int]:
        """What the process may use in all, and what is left."""
        outcome = self.run("draw", node=node, process=process, used=used, paid=paid, daily=daily, wanted=50)
        assert outcome.code is Code.OK, outcome.error
        drawn: list[int] = msgspec.json.decode(outcome.answer)
        return drawn


def test_repeated_or_late_requests_never_debit_twice() -> None:
    account = Account()
    assert account.draw("a", 1, 0, 10_000) == [50, 9_950]
    assert account.draw("a", 1, 0, 10_000) == [50, 9_950]
    assert account.draw("a", 1, 40, 10_000) == [90, 9_910]
    assert account.draw("a", 1, 0, 9_000) == [90, 9_910]
    assert account.draw("a", 2, 0, 10_000) == [50, 9_860], "what the earlier process had left is lost"
    assert account.draw("a", 1, 90, 10_000) == [0, 9_860], "it is over, and nobody hears this"
    assert account.draw("a", 2, 0, 10_000) == [50, 9_860]


def test_what_was_used_beyond_a_grant_is_owed() -> None:
    account = Account()
    assert account.draw("a", 1, 600, 500) == [600, -100]
    assert account.draw("b", 1, 0, 500) == [0, -100]
    assert account.draw("b", 1, 0, 5_100) == [45, 4_455]


def test_a_node_of_a_restored_cluster_may_have_the_name_of_an_earlier_one() -> None:
    account = Account()
    account.draw("a", 37, 0, 10_000)
    assert account.draw("another directory", 1, 0, 10_000) == [50, 9_900]


def test_a_quota_refills_the_balance_once_a_day() -> None:
    account = Account()
    assert account.draw("a", 1, 900, 0, daily=1_000) == [901, 99]
    assert account.draw("a", 1, 1_000, 0, daily=1_000) == [1_000, 0]
    account.day += 1
    assert account.draw("a", 1, 1_000, 0, daily=1_000) == [1_010, 990]


def test_only_nodes_can_debit() -> None:
    account = Account()
    asked = {"node": "a", "process": 1, "used": 0, "paid": 1 << 50, "daily": 0, "wanted": 1}
    for who in ("document:chat/x@moot", "ann@acme"):
        assert account.run("draw", who, **asked).code is Code.DENIED
