"""Tests for how a watch maintains its local copy of the view."""

from __future__ import annotations

from cluster.client import Watch
from cluster.foundation.session.operations import Delta


async def test_a_watch_that_continues_without_a_view_gives_patches_until_the_view_is_replaced() -> None:
    watch = Watch(lambda: None, lambda _: None, lambda *_: None, lambda _: None)
    watch.arrivals.put(Delta(1, 1, 2, 1, 3, body=b'[{"op":"add","path":"/entries/ann","value":1}]'))
    watch.arrivals.put(Delta(1, 1, 3, 1, 4, reset=True, body=b'{"entries":{"ann":1}}'))
    watch.arrivals.put(Delta(1, 1, 4, 1, 5, body=b'[{"op":"add","path":"/entries/ben","value":2}]'))
    steps = [await anext(watch) for _ in range(3)]
    assert [step.view for step in steps] == [None, {"entries": {"ann": 1}}, {"entries": {"ann": 1, "ben": 2}}]
    assert steps[0].patch == [{"op": "add", "path": "/entries/ann", "value": 1}]


async def test_a_watch_reports_how_many_updates_it_is_behind() -> None:
    watch = Watch(lambda: None, lambda _: None, lambda *_: None, lambda _: None)
    for number in range(3):
        watch.arrivals.put(Delta(1, 1, 2 + number, 1, 3, reset=True, body=b'{"turn":%d}' % number))
    assert watch.behind == 3
    assert [((await anext(watch)).view, watch.behind) for _ in range(3)] == [
        ({"turn": 0}, 2),
        ({"turn": 1}, 1),
        ({"turn": 2}, 0),
    ]
