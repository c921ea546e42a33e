"""Tests of time zones and cron alarms in TypeScript documents."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from cluster import Refused
from cluster.documents.deploy.bundle import from_path
from cluster.documents.local_time.rules import RULES_FILE
from cluster.errors import HandlerFailed
from cluster.simulate.importing import load
from tests.documents.local_time.oracle import native
from tests.documents.typescript.project import build, needs_node, project, with_packages

pytestmark = needs_node


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return with_packages(tmp_path_factory.mktemp("zones"))


@pytest.fixture(scope="module")
def clocks(folder):
    return load(project(folder, "clocks"))


def test_conversions_agree_with_cpython(clocks):
    ann = clocks.simulate().visitor("ann@acme")
    for name, start in [
        *[("Australia/Lord_Howe", f"{day}T14:15:01.500Z") for day in ("2030-04-05", "2030-04-06", "9230-10-04")],
        *[("Pacific/Apia", "2011-12-30T09:00Z"), ("Europe/Berlin", "0050-01-31T20:00Z")],
    ]:
        for step in range(5):
            time = datetime.fromisoformat(start) + step * timedelta(minutes=30)
            local = time.astimezone(native(name))
            assert json.loads(ann.convert(time=time, name=name)) == [
                *(local.year, local.month, local.day, local.isoweekday(), local.hour, local.minute, local.second),
                *(local.microsecond // 1000, local.utcoffset().total_seconds() * 1000, local.tzname()),
                *(time.timestamp() * 1000, (local + timedelta(1)).timestamp() * 1000),
            ]
    with pytest.raises(HandlerFailed, match="there is no time zone"):
        ann.convert(time=time, name="Mars/Tharsis")


def test_cron_alarms(clocks):
    document = clocks.simulate(now=datetime(2030, 3, 30, tzinfo=UTC))
    ann = document.visitor("ann@acme")
    ann.plan(expression="30 2 * * *", zone="Europe/Berlin")
    with pytest.raises(Refused):
        ann.plan(expression="30 2 * * *", zone="Berlin")
    with pytest.raises(HandlerFailed, match="the hour must be from 0 to 23"):
        ann.plan(expression="2 30 * * *", zone="Europe/Berlin")
    document.advance(timedelta(3))
    rung = [f"2030-{each}:00.000Z" for each in ("03-30T01:30", "03-31T01:00", "04-01T00:30")]
    assert ann.view() == {"rung": rung, "hoursInTokyo": [10, 10, 9]}
    assert document.replay().equal


def test_other_documents_have_no_rules(folder):
    assert build(project(folder, "auction")) == ""
    assert RULES_FILE not in dict(from_path(folder / "auction").files)
