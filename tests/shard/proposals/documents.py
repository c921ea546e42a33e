"""A shard's documents as its leader tasks see them, without any code, so that a test can put each into any state."""

from __future__ import annotations

from types import SimpleNamespace

from cluster.documents.runtime import NO_LINK_USES
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId, NodeId
from cluster.raft.lineage import UNFORKED
from cluster.shard.model.link_freshness import AccessChecks
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage
from cluster.shard.persistence.slice_budget import SliceBudget
from cluster.shard.storage.keys import checkpoint_name, due_name, due_of
from tests.shard.unready import FakeCache

ONE, TWO, THREE = [(NodeId("n1"), number) for number in (1, 2, 3)]
"""The streams of three clients."""


def unfiltered(space, program):
    """A `FilterOf` for sources that hide nothing."""


class Documents(FakeCache):
    """A stand-in for `DocumentCache`. Its on-disk indexes cover only the saved documents.

    errors: what loading a document raises. Under the key `index`, what reading an index raises.
    damage, checks: what a replica passes to its tasks together with the cache.
    used: the documents that were checked for newer code.
    """

    def __init__(self):
        self.all, self.unsaved, self.saved_due_ms, self.errors, self.offloading, self.wanted = {}, {}, {}, {}, {}, {}
        self.evicted, self.held, self.cold, self.used, self.touched = set(), set(), set(), [], []
        self.busy = set()
        self.damage, self.checks = Damage(), AccessChecks()
        self.interval, self.lineage = (0, 1), UNFORKED

    def add(self, key, space="shop", *, saved=True, pending=None, links=None, connections=None, **fields):
        instance = SimpleNamespace(pending=pending, links=links, connections=connections, has_debts=False)
        instance.outbox = instance.remote_policies = None
        defaults = {"epoch": 1, "upgraded_index": 0, "frozen": "", "code_hash": b"code", "lifetime": None, "due_ms": None}
        defaults |= {"alive": True, "upgrade_failed": 0, "overdue_ms": 0, "heard": None, "parting": ()}
        defaults |= {"program": SimpleNamespace(link_uses=getattr(links, "uses", NO_LINK_USES))}
        live = SimpleNamespace(id=DocumentId(space, key), instance=instance, **defaults | fields)
        self.all[live.id] = self.unsaved[live.id] = live
        if saved:
            self.save(live)
        return live

    def save(self, live):
        self.unsaved.pop(live.id, None)
        self.saved_due_ms[live.id] = live.due_ms

    def peek(self, *name):
        return None if name in self.evicted else self.all.get(name)

    peek_metadata = peek
    take_wanted = DocumentCache.take_wanted
    begin_offload = DocumentCache.begin_offload
    end_offload = DocumentCache.end_offload
    withdraw_verdict = DocumentCache.withdraw_verdict

    def find(self, *name):
        if name in self.errors:
            raise self.errors[name]
        self.evicted.discard(name)
        return self.all.get(name)

    get = find

    def living(self):
        return [live for name, live in self.all.items() if name not in self.evicted]

    def owns(self, *name):
        return name in self.all

    def is_cold(self, *name):
        return name in self.cold

    def read(self, live):
        self.used.append(live.id.key)

    def touch(self, name):
        self.touched.append(name)

    def want(self, name):
        self.wanted[name] = None

    def begin_slice(self):
        return SliceBudget(lambda: 0)

    def due(self, after, until_ms, limit):
        names = [due_name(due_ms, name) for name, due_ms in self.saved_due_ms.items() if due_ms is not None]
        return self._page([name for name in names if due_of(name)[0] <= until_ms], after, limit)

    def asking(self, space, principal, after, limit):
        asking = self._saved(lambda live: live.id.space == space and principal in live.instance.pending.asked)
        return self._page([name.key for name in asking], after, limit)

    def is_asking(self, space, key, principal):
        return key in self.asking(space, principal, "", len(self.all))

    def list_connected(self, after, limit):
        return self._page(map(checkpoint_name, self._saved(lambda live: live.instance.connections)), after, limit)

    def with_link_handlers(self, after, limit):
        waking = self._saved(lambda live: live.instance.links and live.instance.links.wakes)
        return self._page(map(checkpoint_name, waking), after, limit)

    def sending(self, after, limit):
        return self._page(map(checkpoint_name, self._saved(lambda live: live.sends)), after, limit)

    def _saved(self, matches):
        return [name for name, live in self.all.items() if name not in self.unsaved and live.instance and matches(live)]

    def _page(self, names, after, limit):
        if "index" in self.errors:
            raise self.errors["index"]
        return sorted(name for name in names if name > after)[:limit]


def make_operation(number, key="a", kind=Kind.SEND, **fields):
    return Operation(number, kind.value, "shop", key, "ann@acme", **fields)


def take_failures(turn):
    """Remove the replies of a turn, and return the failure of each by operation ID."""
    return {reply.id: reply.failure for replies in turn.take().replies.values() for reply in replies}
