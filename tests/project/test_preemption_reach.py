"""Tests that few modules know that a document can be busy or loading.

Other code catches `DocumentNotReady`, or asks the cache for what it needs, such as `peek_metadata`. The limits may only shrink.
"""

import re

import pytest

from tests.project.checkout import TRACKED, name_of

STATES = (
    r"(cache|unready|scheduler)\.busy|(cache|unready|budget)\.loads|\bloads\.[a-z_]+\("
    r"|Busy[A-Z]|Document(Busy|Loading)|ReadPaused|Obstacle\.(BUSY|LOADING|OWN_RUN)|class Obstacle"
)
QUERIES = r"is_readable\(|check_readable\(|unreadable_names\("
"""Their callers know that a document can be unreadable for a while, but not why."""


@pytest.mark.parametrize(("pattern", "modules_max"), [(STATES, 27), (f"{STATES}|{QUERIES}", 41)], ids=["states", "queries"])
def test_few_modules_know_of_busy_or_loading_documents(pattern, modules_max):
    sources = [path for path in TRACKED if path.suffix == ".py" and name_of(path).startswith("cluster/")]
    knowing = [name_of(path) for path in sources if re.search(pattern, path.read_text())]
    assert "cluster/shard/preemption.py" in knowing, "the pattern is out of date"
    assert len(knowing) <= modules_max, knowing
