"""A shard's leader that serves an aggregate of counters, and takes turns only when a test asks."""

import json

from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.model.entries import CommandKind
from cluster.shard.reads.outdated import OutdatedDocuments
from cluster.shard.reads.totals import Totals, mark_of
from tests.shard.reads.authored import COUNTER, Authored

DOUBLED = COUNTER.replace("Line(self.number)", "Line(2 * self.number)").replace("version=1", "version=2")


class Leader(Authored):
    """A shard that serves aggregates. `due` lists the live queries that have woken, and `upgrading` the queued upgrades."""

    def __init__(self, keys="abc", source=COUNTER):
        super().__init__(source, keys)
        self.watched, self.due, self.upgrading = set(), [], set()
        self.reads.scheduler.clock = lambda: self.now_ms
        self.set_upgrade_ms(0.0)
        self.totals = Totals(
            self.cache,
            self.checks,
            self.reads,
            self.metadata,
            self.programs,
            lambda: self.now_ms,
            self.watched,
            self.upgrading.__contains__,
        )
        self.reader.totals = self.cache.listener = self.totals

    def set_upgrade_ms(self, each_ms):
        self.reads.scheduler.cost_of(("tally", CommandKind.UPGRADE, "")).each_ms = each_ms

    def find_outdated(self, space=None):
        shared = self.metadata.unlisted, self.programs, self.reads.scheduler
        return OutdatedDocuments(space or self.space, self.cache, *shared, self.upgrading.__contains__)

    def make_query(self, aggregate="Lines", page=b"", end=HASH_SPACE):
        return Operation(1, Kind.QUERY, "tally", "", "alice@acme", aggregate, page, self.code_hash, index=end)

    def settle(self):
        """Take turns until no work is due, and return whether waiting queries were told to retry."""
        retries = False
        for _ in range(50):
            with self.turn() as turn:
                if self.cache.indexer.is_busy:
                    self.cache.indexer.build(turn.batch)
                elif self.reads.runnable:
                    self.reads.run(turn, caught_up=True)
                elif self.totals.busy or self.totals.deadline_ms <= self.now_ms:
                    retries |= self.totals.advance(self.now_ms, turn.batch)
                    self.due, self.totals.due = self.due + self.totals.due, []
                else:
                    return retries
        raise AssertionError("the leader never rests")

    def ask(self, query):
        while (part := self.totals.answer(query)) is None:
            assert self.settle(), "a query that must wait is retried"
        return part

    def count(self):
        total = self.programs.get(self.code_hash).aggregates["Lines"].total()
        total.absorb(json.dumps(json.loads(self.ask(self.make_query()))["merged"]).encode())
        return total.result()["value"]["total"]

    def stand(self, stream):
        query = self.make_query()
        part = self.ask(query)
        query.waits = 1
        assert not self.totals.keep(stream, query, part), "the sender does not have this result"
        query.known = mark_of(part)
        assert self.totals.keep(stream, query, part)
        return stream, query
