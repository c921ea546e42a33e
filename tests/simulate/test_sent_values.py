"""Tests that values are logged in canonical form, however a client's language formats them."""

from __future__ import annotations

import json

import pytest

from cluster.errors import InvalidPayload
from tests.simulate.conftest import Define

STATION = '''
"""A station that asks for readings."""
from datetime import datetime, timedelta
from cluster import Command, Document, Maybe, Principal, Record, anyone, field, on


class Reading(Record):
    at: datetime
    value: float


class Station(Document):
    gate = anyone
    readings: list[Reading] = field.public([])

    @on.message
    def measure(self, ctx: Command) -> str:
        return ctx.ask(ctx.sender, "how much?", then=self.measured, within=timedelta(days=1))

    @on.answer
    def measured(self, ctx: Command, reading: Maybe[Reading]) -> None:
        match reading:
            case Maybe(Reading() as told):
                self.readings.append(told)

    @on.message
    def add(self, ctx: Command, reading: Reading) -> None:
        self.readings.append(reading)
'''
SENT = {"at": "2026-01-31 12:00:00.123456+01:00", "value": 10**16}
KEPT = {"at": "2026-01-31T11:00:00.123Z", "value": 1e16}


def test_messages_and_answers_are_logged_in_the_canonical_encoding(define: Define) -> None:
    document = define(STATION).Station.simulate()
    worker = document.visitor("worker@acme")
    worker.add(reading=SENT)
    ask = worker.measure()
    with pytest.raises(InvalidPayload, match=r"Reading\.at: the time has no time zone"):
        worker.answer(ask, {"at": "2026-01-31T12:00:00", "value": 1})
    worker.answer(ask, SENT)
    assert worker.view()["readings"] == [KEPT, KEPT]
    logged = [json.loads(row["payload"]) for row in document.history()["commands"]]
    assert [logged[1], logged[3]] == [{"reading": KEPT}, {"ask": ask, "value": KEPT}]
    assert document.replay().equal
