"""Tests that a view or response that is too large ends its read or watch with a final error."""

import pytest

from cluster.client.connection.channel import RESPONSE_BYTES_MAX
from cluster.documents.runtime import VIEW_BYTES_MAX
from cluster.documents.views import evaluator, projection
from cluster.errors import TooLarge
from cluster.foundation.session.operations import Delta, Kind
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX
from cluster.shard.messages.ready import AnswerItem
from cluster.shard.reads import bodies
from cluster.simulate import load, simulate
from tests.node.core.alarm_cluster import authored
from tests.node.core.clients.calls import LIMITS
from tests.node.core.world import failure_of

LIMIT = 20_000
SOURCE = """
from moot import Command, Document, anyone, field, on, read

class Shop(Document, on_missing="create"):
    gate = anyone
    orders: int = field.public(0)
    terms: str = field.private("")

    @on.message
    def sell(self, ctx: Command, orders: int, terms: str = "x" * 1000) -> None:
        self.orders, self.terms = orders, terms

    @read.view
    def contracts(self) -> list[str]:
        return [self.terms] * self.orders
"""


@pytest.fixture
def small_views(monkeypatch):
    for module in (evaluator, projection, bodies):
        monkeypatch.setattr(module, "VIEW_BYTES_MAX", LIMIT)


class Shop:
    """A shop with three viewers, at its leader or at another node."""

    def __init__(self, *, remote, grouped=False):
        self.world, _ = authored("shop", SOURCE, shards=1, **({"watch_group_limits": LIMITS} if grouped else {}))
        self.leader = self.world.leader("a", "shop")
        node = self.world.others(self.leader)[0] if remote else self.leader
        self.viewers = [self.world.client(node.name) for _ in range(3)]
        self.client = self.world.client(node.name)
        self.sell(1)
        for viewer in self.viewers:
            assert viewer.insist(Kind.WATCH, "a", space="shop").failure is None
        self.sell(2)

    def sell(self, orders, **more):
        """Change the shop through a viewer's stream, and return the latest delta of each viewer."""
        self.viewers[0].result(Kind.SEND, "a", "sell", {"orders": orders, **more}, space="shop")
        self.world.run(100)
        return [viewer.deltas[-1] for viewer in self.viewers if viewer.deltas]

    def open(self, kind):
        return self.client.call(kind, "a", payload=b"", space="shop")

    @property
    def watches(self):
        return len(self.leader.core.replicas[self.world.shard_of("a", "shop")].fanout)


@pytest.mark.parametrize(("remote", "grouped"), [(False, False), (True, False), (True, True)])
def test_a_view_that_outgrows_the_limit_ends_its_reads_and_watches(small_views, remote, grouped):
    shop = Shop(remote=remote, grouped=grouped)
    for orders in (10, 19, 1, 19):  # the patches add up to more than the limit
        assert [(delta.failure, delta.reset) for delta in shop.sell(orders)] == [(None, False)] * 3
    ended = [*shop.sell(20), shop.open(Kind.READ), shop.open(Kind.WATCH)]
    (recorded,) = shop.leader.failures
    details = {"limit": "view_bytes_max", "member": "contracts", "error_id": recorded.error_id}
    assert [(each.reason, each.retryable, each.details) for each in map(failure_of, ended)] == [
        ("TOO_LARGE", False, details)
    ] * 5
    assert (recorded.channel, shop.watches) == ("view contracts", 0)
    shop.sell(19)
    assert shop.open(Kind.WATCH).failure is None


def test_a_patch_above_the_limit_is_replaced_by_the_view(small_views):
    shop = Shop(remote=True)
    shop.sell(10, terms="a" * 1994)  # three bytes below the limit
    assert [(delta.failure, delta.reset) for delta in shop.sell(10, terms="b" * 1994)] == [(None, True)] * 3


def test_the_test_kit_has_the_same_limit(small_views, tmp_path):
    (tmp_path / "shop.py").write_text(SOURCE)
    shop = simulate(load(tmp_path / "shop.py"))
    ann = shop.visitor("ann@acme")
    screen = ann.watch()
    ann.sell(orders=20)
    assert isinstance(screen.ended, TooLarge)
    with pytest.raises(TooLarge, match="contracts"):
        ann.view()
    assert ["contracts" in text for text in shop.errors] == [True]


@pytest.mark.parametrize("grouped", [False, True])
def test_a_response_that_fits_no_frame_becomes_a_final_error(monkeypatch, grouped):
    shop = Shop(remote=True, grouped=grouped)
    monkeypatch.setattr(frames, "FRAME_BYTES_SPLIT", LIMIT)
    monkeypatch.setattr(frames, "FRAME_BYTES_MAX", LIMIT)
    ended = [*shop.sell(30), shop.open(Kind.READ), shop.open(Kind.WATCH)]
    assert [(each.reason, each.retryable) for each in map(failure_of, ended)] == [("TOO_LARGE", False)] * 5
    shop.world.run_until(lambda: not shop.watches)


def test_the_largest_view_fits_a_frame_and_a_client():
    large = 2**63 - 1
    delta = Delta(*[large] * 5, True, bytes(70_000), None, large, large, None, large, "0" * 8)
    (frame,) = frames.pack_raft([AnswerItem(large, [delta], [])])
    assert VIEW_BYTES_MAX + len(frame) - len(delta.body) <= min(FRAME_BYTES_MAX, RESPONSE_BYTES_MAX)
