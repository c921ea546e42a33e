"""Tests for the article example: each reader's increment is counted once."""

from __future__ import annotations

import pytest

from cluster.chaos import Actor, Chaos, Run, eventually, rule
from cluster.errors import PermissionDenied
from cluster.examples.article import Article
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.pytest_plugin import RunChaos


class Readers(Chaos[Article]):
    @rule(weight=5)
    async def look(self, me: Actor) -> None:
        await me.views()

    @rule
    async def clap(self, me: Actor) -> None:
        await me.likes(by=me.random.randint(1, 9))

    @eventually
    def each_addition_counts_once(self, article: Article, run: Run) -> None:
        assert article.views == sum(call.applied for call in run.calls("views"))
        assert article.likes == sum(call.parameters["by"] for call in run.calls("likes") if call.applied)


@pytest.mark.extended
def test_no_reader_is_forgotten_or_counted_twice(chaos: RunChaos) -> None:
    chaos(Readers)


def test_robots_may_view_but_not_like() -> None:
    article = Article.simulate(by=None)
    robot, ann = article.visitor("robot:crawler@acme"), article.visitor("ann@acme")
    assert robot.views() == 1
    with pytest.raises(PermissionDenied):
        robot.likes()
    assert ann.likes(by=1_000) == 1_000
    assert ann.view() == {"views": 1, "likes": 1_000, "popular": True}


def test_many_increments_are_one_message_in_the_history() -> None:
    article = Article.simulate(by="ann@acme")
    told: list[Reply] = []
    node, place = article.node, (article.space, article.key)
    crowd = [f"reader{number}@acme" for number in range(50)] + ["robot:crawler@acme"]
    additions = [Operation(number, Kind.ADD, *place, who, "likes", b'{"by":2}') for number, who in enumerate(crowd, 1)]
    node.submit(node.open_stream(told.extend), additions, [])
    node.run()
    assert [reply.payload for reply in told] == [b"100"] * 50 + [b""]
    assert len(article.history()["commands"]) == 2
    assert article.replay().equal
