"""Tests for a node's structured log, in its human-readable and machine-readable formats."""

import ast
import io
import json
import logging
import re
from datetime import datetime
from pathlib import Path

import pytest

from cluster.errors import Unavailable
from cluster.foundation import logs
from cluster.foundation.logs import log_event

CLUSTER = Path(logs.__file__).parents[1]
LINE = re.compile(r"(_log|logger)\.(debug|info|warning|error|exception|critical|log)\Z")
LIBRARIES = ("client", "v1", "yjs")
"""These run in the processes of others, who have logs of their own."""


@pytest.fixture
def begin(monkeypatch):
    """Begins a log, and gives its stream. The one of pytest comes back after the test."""

    def begun(form):
        monkeypatch.setattr(logging.root, "handlers", [])
        monkeypatch.setattr(logging.root, "level", logging.WARNING)
        stream = io.StringIO()
        logs.begin(stream, node="n1", level="info", form=form)
        return stream

    return begun


@pytest.mark.parametrize("form", ["text", "json"])
def test_a_line_and_its_traceback_have_a_size_limit(begin, form):
    stream, huge = begin(form), "x" * 3_000_000
    logging.getLogger("cluster").error("%(why)s", log_event("failed", why=huge), exc_info=ValueError(huge))
    assert len(stream.getvalue()) < 4 * logs.WRITTEN_CHARACTERS_MAX


def test_every_line_names_its_event():
    found, nameless = set(), []
    for path in CLUSTER.rglob("*.py"):
        source = path.read_text()
        if path.relative_to(CLUSTER).parts[0] in LIBRARIES or "getLogger" not in source:
            continue
        for node in ast.walk(ast.parse(source)):
            if not isinstance(node, ast.Call) or not LINE.match(ast.unparse(node.func)):
                continue
            about = node.args[-1]
            name = re.match(r"log_event\('([a-z0-9_]+)'", ast.unparse(about))
            if name is None:
                nameless.append(f"{path}:{node.lineno}")
                continue
            found.add(name[1])
            unknown = {each.arg for each in about.keywords} & {"time", "level", "logger", "text"}
            assert not unknown, f"{path}:{node.lineno}: the line has these already"
    assert nameless == []
    assert len(found) > 60, "this test sees the lines"


def test_a_json_line_has_the_fields_of_its_event(begin):
    stream = begin("json")
    logging.getLogger("some.part").warning("lost %(peer)s", log_event("peer_lost", peer="n2", shard=3))
    row = json.loads(stream.getvalue())
    assert datetime.fromisoformat(row.pop("time")).tzinfo is not None
    assert row == {
        "level": "warning",
        "event": "peer_lost",
        "node": "n1",
        "peer": "n2",
        "shard": 3,
        "logger": "some.part",
        "text": "lost n2",
    }


def test_a_text_line_has_a_time_with_its_zone(begin):
    stream = begin("text")
    logging.getLogger("some.part").warning("lost %(peer)s", log_event("peer_lost", peer="n2"))
    time, text = stream.getvalue().split(" ", 1)
    assert datetime.fromisoformat(time).tzinfo is not None
    assert text == "WARNING  some.part: lost n2\n"


def test_buffered_log_lines_do_not_quote_unexpected_errors(begin):
    begin("text")
    log = logging.getLogger("some.part")
    try:
        raise KeyError("a secret of Ann")
    except KeyError as error:
        log.exception("it failed: %(why)s", log_event("failed", why=error))
    log.warning("it waits: %(why)s", log_event("waits", why=Unavailable("no leader")))
    logging.getLogger("another.package").warning("got a secret of Ann")
    rows = [json.loads(line) for line in logs.buffered_lines()]
    assert [(row["event"], row["text"]) for row in rows] == [
        ("failed", "it failed: KeyError"),
        ("waits", "it waits: no leader"),
        ("other", ""),
    ]
    assert rows[0]["error"][-1] == "KeyError"
    assert "secret" not in str(rows)


def test_many_low_priority_lines_do_not_evict_a_warning(begin):
    begin("text")
    log = logging.getLogger("some.part")
    log.warning("a warning", log_event("warned"))
    for number in range(2 * logs.REMEMBERED[logging.INFO]):
        log.info("%(number)d", log_event("counted", number=number))
    kept = [json.loads(line)["event"] for line in logs.buffered_lines()]
    assert kept == ["warned"] + ["counted"] * logs.REMEMBERED[logging.INFO]


def test_an_error_that_quotes_a_user_cannot_forge_a_record() -> None:
    text = "ann\x1b[2J\n2027-01-01 ERROR forged"
    record = logging.makeLogRecord({"msg": text, "exc_info": (ValueError, ValueError(text), None)})
    first, *further = logs.TextFormatter().format(record).splitlines()
    assert first.endswith(r"ann\u001b[2J")
    assert [line[:4] for line in further] == ["    "] * 3
