"""Tests that a plan reports the entries that only a base has, if the survivor of a recovery had others at their indexes."""

from types import SimpleNamespace

import pytest

from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.catalog.source import Base, LogLineages
from cluster.node.restore.planning.omissions import OmittedEntries, audit_omissions
from cluster.raft.lineage import UNFORKED, Lineage
from cluster.shard.archive.bases import BaseEnd
from cluster.shard.archive.names import BaseName
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.restore.planning.layouts import archived, layout_of

RECOVERED = Lineage((12,))


def omitted(terms, inherited=None, restored=RECOVERED, reported=(), logged=None):
    """Audit a restore up to entry 15. Timeline 0 has term 1 up to entry 4, and a base at entry 10, which is of term 2.

    terms, inherited: what the survivor has shipped in timeline 1, which begins at entry 12.
    logged: further terms of timeline 0.
    """
    timelines = LogLineages()
    first = timelines.add(1, UNFORKED)
    first.terms = {1: (1, 4), **(logged or {})}
    first.bases.append(Base(BaseName(1, 0, 10, "n1", 1, 1), BaseEnd(1, 2, 10, 1_000, 0, 100, ())))
    second = timelines.add(1, RECOVERED)
    second.terms = terms
    second.inherited = inherited

    layout = layout_of({1: (0, 100)}, *archived(1, 0, 100, 15, restored))
    layout.sources[0] = archived(0, 0, 0, 1)[1]
    ending = SimpleNamespace(layout=layout, latest=layout, left_out=reported)
    return audit_omissions(None, Catalog(timelines), ending, ClusterMetadata())


@pytest.mark.parametrize(
    ("case", "entries"),
    [
        ({"terms": {1: (1, 4), 2: (5, 10), 3: (11, 15)}}, 0),
        ({"terms": {1: (1, 4), 2: (5, 11)}, "logged": {2: (5, 6)}}, 0),
        ({"terms": {1: (1, 4), 2: (5, 7), 3: (8, 11)}}, 3),
        ({"terms": {1: (1, 11)}}, 6),
        ({"terms": {3: (8, 11)}, "inherited": 7}, 3),
        ({"terms": {3: (11, 15)}}, 0),
        ({"terms": {1: (1, 11)}, "restored": UNFORKED}, 0),
    ],
    ids=str,
)
def test_a_base_and_a_survivor_agree_up_to_their_last_entry_with_the_same_term(case, entries):
    assert omitted(**case) == ([OmittedEntries(1, entries, 0, 0, in_latest=False, more_in_base=True)] if entries else [])


def test_entries_that_a_plan_already_reports_are_not_counted_twice():
    reported = OmittedEntries(1, 2, 5, 700, in_latest=False)
    assert omitted({1: (1, 11)}, reported=[reported]) == [OmittedEntries(1, 6, 5, 0, in_latest=False, more_in_base=True)]
