"""Tests how `moot doc failures` lists, repeats and dismisses failed commands."""

from __future__ import annotations

import pytest

from cluster.cli import output
from cluster.cli.doc import failures
from cluster.errors import DocumentFrozen, HandlerFailed, OutcomeUnknown, PermissionDenied, UnknownFailure
from cluster.foundation.command_errors import Exit
from tests.cli.printed_rows import rows_in
from tests.cli.stub_cluster import StubCluster

HEADING = "document | position | time (UTC) | command | error"
ADVICE = "fix the cause, then use --repeat, or --dismiss | moot space errors duels"


def failure(index, **fields):
    return {"key": "a", "position": {"epoch": 1, "index": index}, "time_ms": 60_000, **fields}


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    cluster = StubCluster(monkeypatch, tmp_path)
    listed = [
        failure(1, kind="alarm", channel="ring", error_id="e1"),
        failure(2, kind="link", channel="-link", peer="people/ann"),
        failure(3, dropped=5),
    ]
    cluster.answers |= {"ListFailures": {"failures": listed}, "ResolveFailure": {}, "ListSpaceErrors": {}}
    return cluster


def resolved(cluster):
    return [(each.position.index, each.dismiss) for each in cluster.asked("ResolveFailure")]


def test_resolving_shows_its_progress(cluster, monkeypatch):
    monkeypatch.setattr(output, "LINES_S", 0.0)
    lines = cluster.moot("doc failures duels --dismiss").err.splitlines()
    assert [line.partition(", about ")[0] for line in lines] == [f"resolving {done} of 3" for done in (1, 2, 3)]


def test_a_listing_describes_each_failure_and_resolves_none(cluster):
    done = cluster.moot("doc failures duels")
    assert rows_in(done.out) == [
        HEADING,
        "duels/a | 1.1 | 1970-01-01 00:01 | alarm ring | e1",
        "duels/a | 1.2 | 1970-01-01 00:01 | link (people/ann)",
        "duels/a | 1.3 | 1970-01-01 00:01 | 5 commands, not kept",
        ADVICE,
    ]
    assert (done.code, resolved(cluster)) == (Exit.DONE, [])


@pytest.mark.parametrize(
    ("answer", "shown"),
    [
        ({"errors": [{"error_id": "e1", "traceback": "duel.py:7 in ring\nKeyError: 'bob'"}]}, "KeyError: 'bob' (error e1)"),
        ({"errors": [{"error_id": "e2", "traceback": "KeyError: 'bob'"}]}, "e1"),
        (PermissionDenied("not an owner"), "e1"),
    ],
)
def test_a_listing_shows_the_error_if_a_node_tells_the_caller(cluster, answer, shown):
    cluster.answers["ListSpaceErrors"] = answer
    assert rows_in(cluster.moot("doc failures duels").out)[1].endswith(f"alarm ring | {shown}")


def test_an_empty_listing_says_so(cluster):
    cluster.answers["ListFailures"] = {}
    assert cluster.moot("doc failures duels").out == "duels has no failed commands\n"


@pytest.mark.parametrize(("shown", "rest"), [(3, []), (2, ["and 1 more: --json has them all"])])
def test_a_long_listing_counts_what_it_omits(cluster, monkeypatch, shown, rest):
    monkeypatch.setattr(failures, "SHOWN_MAX", shown)
    assert rows_in(cluster.moot("doc failures duels").out)[1 + shown :] == [*rest, ADVICE]


def test_a_dismissal_includes_the_commands_that_were_not_kept(cluster):
    done = cluster.moot("doc failures duels --dismiss")
    assert (done.code, done.out) == (Exit.DONE, "7 failed commands dismissed\n")
    assert resolved(cluster) == [(1, True), (2, True), (3, True)]


@pytest.mark.parametrize(
    ("error", "row"),
    [
        (HandlerFailed("it broke", error_id="e2"), "(new) | 1970-01-01 00:01 | alarm ring | it broke (error e2)"),
        (HandlerFailed("it broke"), "(new) | 1970-01-01 00:01 | alarm ring | it broke"),
        (DocumentFrozen("it is frozen"), "1.1 | 1970-01-01 00:01 | alarm ring | it is frozen"),
    ],
)
def test_a_repeat_lists_what_remains_and_gives_exit_code_1(cluster, error, row):
    cluster.answers["ResolveFailure"] = lambda request: error if request.position.index == 1 else {}
    done = cluster.moot("doc failures duels --repeat")
    assert rows_in(done.out) == [
        HEADING,
        f"duels/a | {row}",
        "duels/a | 1.3 | 1970-01-01 00:01 | 5 commands, not kept | they can only be dismissed",
        "1 failed command repeated",
        ADVICE,
    ]
    assert (done.code, resolved(cluster)) == (Exit.NO, [(1, False), (2, False)])


def test_an_unknown_outcome_stops_the_repeats_in_other_documents(cluster):
    cluster.answers["ListFailures"] = {"failures": [failure(1), *(failure(index, key="b") for index in range(2, 9))]}
    cluster.answers["ResolveFailure"] = lambda request: OutcomeUnknown("no response") if request.document.key == "a" else {}
    assert cluster.moot("doc failures duels --repeat").code == Exit.UNKNOWN
    assert len(resolved(cluster)) < 8


def test_a_position_selects_one_failure_which_somebody_else_may_have_resolved(cluster):
    cluster.answers["ResolveFailure"] = UnknownFailure("there is none")
    done = cluster.moot("doc failures duels/a --at 1.2 --repeat")
    assert (done.code, done.out, resolved(cluster)) == (Exit.DONE, "1 failed command already resolved\n", [(2, False)])


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("duels --repeat --dismiss", Exit.USAGE, "--repeat and --dismiss exclude each other"),
        ("duels --ran 1 --not-run", Exit.USAGE, "--ran and --not-run exclude each other"),
        ("duels --ran=", Exit.USAGE, "--ran needs a JSON value, such as null"),
        ("duels --at 1.1 --dismiss", Exit.USAGE, "--at needs a document: SPACE/KEY"),
        ("duels/a --at 1.9 --dismiss", Exit.REFUSED, "duels/a has no failed command at 1.9"),
    ],
)
def test_an_unclear_selection_resolves_nothing(cluster, words, code, message):
    done = cluster.moot(f"doc failures {words} --json")
    assert (done.code, done.json["error"]["message"], resolved(cluster)) == (code, message, [])


@pytest.mark.parametrize(("words", "outcome"), [("--not-run", (True, "")), ("--ran 7", (False, "7"))])
def test_an_outcome_is_stated_only_for_the_messages_that_lack_one(cluster, words, outcome):
    cluster.answers["ListFailures"]["failures"].append(failure(4, kind="unknown", channel="pay", peer="purses/bob"))
    assert "duels/a | 1.4 | 1970-01-01 00:01 | unknown outcome of pay (purses/bob)" in rows_in(
        cluster.moot("doc failures duels").out
    )
    assert cluster.moot(f"doc failures duels {words}").code == Exit.DONE
    (request,) = cluster.asked("ResolveFailure")
    assert (request.position.index, request.not_run, request.result) == (4, *outcome)
