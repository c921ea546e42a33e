"""Tests how `moot demo` shows its kills and its checks."""

from collections import defaultdict
from types import SimpleNamespace

from cluster.cli.local import demo
from tests.cli.printed_rows import rows_in


def result(**values):
    """Return a result whose other checks have passed."""
    usual = {"lost": 0, "duplicated": 0, "watcher_resets": 0, "trouble": [], "unavailable_ms": []}
    return defaultdict(lambda: True, usual | values)


def test_each_check_is_shown_before_and_after_the_restart(capsys):
    demo._report(result(lost=2, watcher_matches=False, after_restart=result(in_order=False)))
    assert rows_in(capsys.readouterr().out)[1:-1] == [
        "messages lost | 2 | 0",
        "messages duplicated | 0 | 0",
        "messages in order | yes | no",
        "text as typed | yes | yes",
        "checkpoints identical on all replicas | yes | yes",
        "watcher's text as typed | no",
        "watcher's view replaced | 0",
    ]


def test_the_checks_of_two_authors_have_no_heading(capsys):
    demo._report_together(result(characters_match=False))
    _, *lines = capsys.readouterr().out.splitlines()
    assert [line.split()[-1:] for line in lines[:3]] == [["yes"], ["no"], ["yes"]]


def test_a_kill_replaces_one_column_of_the_progress_bar(monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    assert demo._Bar().render(SimpleNamespace(total=100, completed=60, fields={"kills": [30]})).plain == "━━━✗━━━━━━"
