"""Tests that a leader's queries wait for the links that exports read, and omit the documents whose links stay unconfirmed."""

import json

from cluster.shard.model.link_freshness import EMPTY_COPY, Freshness
from cluster.shard.reads.counted_links import PATIENCE_MS
from cluster.shard.reads.totals import SOON
from tests.shard.parts import STREAM
from tests.shard.reads.authored import COUNTER
from tests.shard.reads.leader import Leader

LINKED = COUNTER.replace("field, measure", "field, link, measure").replace(
    """    def line(self) -> Line:
        return Line(self.number)
""",
    """    def base(self) -> int:
        return 1

    parent = link(base, key=lambda self: "x" if self.number else "")

    @read.export
    def line(self) -> Line:
        return Line(self.number + self.parent.get(0))
""",
)


def link_to_a_silent_source(leader):
    """Give `a` a link, and return a query that waits for it."""
    leader.count()
    leader.put("a", 5)
    query = leader.make_query()
    assert leader.totals.answer(query) is None
    leader.settle()
    assert leader.totals.answer(query) is None
    return query


def test_a_document_is_withheld_from_the_end_of_the_wait_until_its_source_responds():
    leader = Leader(source=LINKED)
    query = link_to_a_silent_source(leader)
    leader.now_ms += int(PATIENCE_MS)
    assert leader.settle(), "the query is retried"
    assert (json.loads(leader.totals.answer(query))["upgraded"], leader.count()) == (False, 0)

    waiting = leader.stand(STREAM)
    links = leader.totals.counted_links("tally")
    (link,) = links.sources
    links.note_source(link, Freshness.CURRENT, EMPTY_COPY, leader.index)
    leader.settle()
    assert (leader.due, leader.count()) == ([waiting], 5)


def test_an_unconfirmed_link_delays_live_queries_but_not_queries_that_precede_it():
    leader = Leader(source=LINKED)
    leader.count()
    leader.put("b", 0)
    earlier = leader.make_query()
    leader.ask(earlier)
    live = link_to_a_silent_source(leader)
    live.last_change = SOON
    assert [leader.totals.answer(each) is None for each in (earlier, live)] == [False, True]


def test_the_work_on_links_pauses_after_a_deployment_until_the_index_is_written():
    leader = Leader(source=LINKED)
    link_to_a_silent_source(leader)
    leader.deploy(LINKED + "# a comment\n")
    leader.put("b", 0)
    leader.now_ms += int(PATIENCE_MS)
    store = leader.cache.indexer.store("tally")
    with leader.batch() as batch:
        leader.cache.save_all(batch)
        leader.totals.advance(leader.now_ms, batch)
    assert (list(store.withheld()), leader.totals.busy) == ([], False)

    leader.settle()
    assert list(store.withheld()) == ["a"]
