"""Tests that ranked pages, their tokens and their live updates do not depend on notes that the caller cannot find."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from cluster.foundation.session.operations import Kind
from tests.queries.notes import KEYS, USERS, Code, Query, draw_note
from tests.queries.sites import SPACE, Site

pytestmark = pytest.mark.slow

VIEWER = USERS[0]
QUERIES = [
    Query("my_best", VIEWER, {"where": {"words": "tea t*"}, "limit": 2}),
    Query("team_best", VIEWER, {"where": {"words": "tea cake", "team": "red"}, "limit": 2, "reverse": True}),
]
VISIBLE = {"members": [VIEWER], "team": "red"}
HIDDEN = {"members": USERS[1:], "team": "red2"}
EDITS = 10
SETTLED_MS = 500


def put(site, random, key, audience):
    text = " ".join(["tea", "cake", *random.choices(["tea", "team", "cake", "milk"], k=random.randrange(30))])
    site.client.insist(Kind.CREATE, key, space=SPACE)
    site.client.result(Kind.SEND, key, "put", draw_note(random, key) | audience | {"text": text, "draft": False}, space=SPACE)
    site.world.run(SETTLED_MS)


def all_pages(site, query):
    pages = [site.ask(query)]
    while pages[-1]["next"]:
        pages.append(site.ask(query.asking(after=pages[-1]["next"])))
    return pages


def received(hidden_keys):
    """The pages and deltas that the viewer receives if others edit these notes between her own edits."""
    code = Code(frozenset(query.index for query in QUERIES))
    site = Site(Random(0), archives=False, purges=False)
    site.create_teams(code)
    site.deploy(code)
    viewers = [site.world.client(site.client.node.name) for _ in QUERIES]
    for viewer, query in zip(viewers, QUERIES, strict=True):
        viewer.submit(Kind.WATCH, "", query.name, query.page, credit=1 << 22, space=SPACE, principal=VIEWER)
    site.world.run(SETTLED_MS)

    own = Random(1)
    others = Random(2)
    pages = []
    for _ in range(EDITS):
        if hidden_keys:
            put(site, others, others.choice(hidden_keys), HIDDEN)
        put(site, own, own.choice(KEYS[:6]), VISIBLE)
        pages += [page for query in QUERIES for page in all_pages(site, query)]
    # The epoch of a live query is the time of its result.
    return pages, [[replace(delta, from_epoch=0, epoch=0) for delta in viewer.deltas] for viewer in viewers]


def test_a_viewer_cannot_tell_whether_hidden_matches_exist():
    pages, deltas = received([])
    assert any(page["next"] for page in pages)
    assert all(len(each) > EDITS // 2 for each in deltas)
    assert received(KEYS[6:]) == (pages, deltas)
