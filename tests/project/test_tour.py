"""Tests that a running node follows the call paths in docs/internals/tour.md."""

from __future__ import annotations

import re
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster.client import connect
from tests.node.membership.founding import a_cluster

ROOT = Path(__file__).parents[2]
SOURCE = b"""
from moot import Command, Document, anyone, field, on

class Tour(Document):
    gate = anyone
    knocks: int = field.public(0)
    secret: int = field.private(0)

    @on.message
    def knock(self, ctx: Command) -> None:
        self.knocks += 1
        self.secret += 1
"""


@contextmanager
def noting(calls):
    def note(frame, event, _):
        if event == "call":
            calls.append((frame.f_code.co_filename, frame.f_code.co_qualname))

    threading.setprofile(note)
    sys.setprofile(note)
    try:
        yield
    finally:
        sys.setprofile(None)
        threading.setprofile(None)


def check_path(section: str, calls: Iterator[tuple[str, str]]) -> None:
    stops = re.findall(r"^\| `(\S+)` \| `(\S+)` \|", section, re.MULTILINE)
    assert len(stops) > 10
    for file, function in stops:
        path = str(ROOT / "cluster" / file)
        assert (path, function) in calls, f"{function} in {file} is not called after the stop before it"


async def test_a_node_calls_the_functions_of_the_tour_in_their_order(tmp_path: Path) -> None:
    _, message, delta, code = (ROOT / "docs/internals/tour.md").read_text().split("\n## ")
    of_message, of_delta, of_code = [], [], []
    async with a_cluster(tmp_path) as (node, _), connect(f"127.0.0.1:{node.config.client_port}", principal="a@b") as client:
        with noting(of_code):
            await client.admin("DeploySpace", space="tour", files=[{"path": "tour.py", "content": SOURCE}])
            await client.create("tour", "a", {})
        with noting(of_message):
            await client.send("tour", "a", "knock", {})
        async with client.watch("tour", "a") as watch:
            await anext(watch)
            with noting(of_delta):
                await client.send("tour", "a", "knock", {})
                await anext(watch)
    check_path(message, iter(of_message))
    check_path(delta, iter(of_delta))
    check_path(code, iter(of_code))
