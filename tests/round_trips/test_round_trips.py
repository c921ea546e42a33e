"""Tests that operations take no more round trips than the manual's table says."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
SLACK_MS = 15
"""Nodes take turns once per millisecond, so each hop may wait that long. The shortest round trip is 100 ms."""


def read_table():
    """Return the round trips that the manual allows each operation on the three legs of its path."""
    section = (ROOT / "docs/regions.md").read_text().split("\n## Round trips\n")[1].split("\n## ")[0]
    rows = [line.split("|")[1:5] for line in section.splitlines() if line.startswith("| ")]
    return {name.strip(): [int(count) for count in counts] for name, *counts in rows[1:]}


TABLE = read_table()


@pytest.fixture(scope="module")
def measurements():
    """They come from a process of their own, because virtual time replaces the clocks of the whole process."""
    command = [sys.executable, "-m", "tests.round_trips.measure"]
    lines = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=900).stdout.splitlines()
    return [json.loads(line) for line in lines]


def allowed_ms(measurement):
    return sum(count * ms for count, ms in zip(TABLE[measurement["operation"]], measurement["legs_ms"], strict=True))


def test_no_operation_takes_more_round_trips_than_the_table_says(measurements):
    measured = {(each["operation"], each["loaded"]) for each in measurements}
    assert measured == {(operation, is_loaded) for operation in TABLE for is_loaded in (False, True)}, "each row needs a test"

    slow = [f"{each} may take {allowed_ms(each)} ms" for each in measurements if each["ms"] > allowed_ms(each) + SLACK_MS]
    assert not slow, "\n".join(slow)

    fast = [each for each in measurements if each["ms"] < sum(each["legs_ms"])]
    assert not fast, "every operation crosses each leg at least once, unless the delays are not in effect"

    assert [each["elections"] for each in measurements if each["operation"] == "Failover"] == [1, 1], "no vote is split"
