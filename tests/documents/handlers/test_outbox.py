"""Tests that a document's outbox reports only its changes to the leader after each command."""

from __future__ import annotations

import random

import pytest

from cluster.documents.handlers.outbox import DocumentOutbox, Sent, made_id, outbox_field
from cluster.documents.runtime import Item, Settings
from cluster.documents.state import StateRoot
from cluster.documents.state.journal import Journal


def first_of(items: tuple[Item, ...]) -> dict[str, Item]:
    return {item.to: item for item in reversed(items)}


@pytest.mark.parametrize("changed_max", [2, 1_000])
def test_the_outbox_reports_every_change_even_with_rollbacks(changed_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.documents.handlers.outbox.CHANGED_MAX", changed_max)
    journal, chance = Journal(), random.Random(changed_max)
    outbox = DocumentOutbox(StateRoot(outbox_field(), journal), journal, Settings())
    known: dict[str, Item] = {}
    asked_for_all = 0
    for index in range(1, 400):
        journal.begin(index=index)
        for number in range(chance.randrange(4)):
            ids = [made_id(*item.id[1:]) for item in outbox.all()]
            if not ids or chance.random() < 0.5:
                outbox.put(Sent(f"ears/{chance.randrange(6)}", "hear", b'{"text":"a"}', "", 1, index, number, 0, False, 0))
            elif chance.random() < 0.3:
                outbox.take_back(chance.choice(ids))
            else:
                outbox.remove(chance.choice(ids))
        journal.rollback() if chance.random() < 0.1 else journal.commit()
        news = outbox.news()
        if news is None:
            asked_for_all += 1
            known = outbox.first()
        else:
            known = {to: item for to, item in (known | news).items() if item is not None}
        assert known == first_of(outbox.all())
    assert 0 < asked_for_all < 200
    counted = outbox._bytes
    outbox._count_again()
    outbox.first()
    assert counted == outbox._bytes
