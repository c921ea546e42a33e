"""Tests which documents `moot space restore` puts back, and that it and `moot space fork` count the alarms left behind."""

from __future__ import annotations

import pytest

from cluster.cli import output
from cluster.cli.space import fork, restore
from cluster.tools.transfer.restoring import Result
from tests.cli.printed_rows import rows_in
from tests.cli.stub_cluster import StubCluster, returning

LEFT_BEHIND = "left behind: 1 alarm of that state; to restore alarms too, use --with-alarms"


@pytest.mark.parametrize(("option", "key"), [("--prefix a", "ann"), ("--key deleted", "deleted")])
def test_a_restore_covers_the_named_keys_or_else_the_listed_ones(monkeypatch, tmp_path, option, key):
    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.keys = ["ann", "ben"]
    monkeypatch.setattr(restore, "_from_history", returning(Result("unchanged", alarms_left=1)))
    done = cluster.moot(f"space restore timer --at 2026-01-01T12:00Z --reason mistake {option}")
    assert rows_in(done.out) == [f"timer/{key}: unchanged", "timer: 1 unchanged", LEFT_BEHIND]


def test_a_restore_shows_its_progress(monkeypatch, tmp_path):
    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.keys = ["ann", "ben"]
    monkeypatch.setattr(output, "LINES_S", 0.0)
    monkeypatch.setattr(restore, "_from_history", returning(Result("unchanged")))
    first, last = cluster.moot("space restore timer --at 2026-01-01T12:00Z --reason mistake").err.splitlines()
    assert first.startswith("restoring 1 of 2, about ")
    assert last == "restoring 2 of 2"


def test_a_fork_warns_of_the_alarms_that_its_documents_lack(monkeypatch, tmp_path):
    cluster = StubCluster(monkeypatch, tmp_path)
    monkeypatch.setattr(fork, "access_to_node", lambda _: cluster.access)
    monkeypatch.setattr(fork, "_fork_space", returning((1, {"ann": Result("created", alarms_left=1)}, {})))
    done = cluster.moot("space fork timer copy --from restored")
    assert rows_in(done.out) == ["copy has 1 document of timer as they were", LEFT_BEHIND]


@pytest.mark.parametrize("is_stored", [True, False], ids=["this release", "release 0.8"])
def test_a_fork_fails_unless_the_cluster_stores_its_erased_keys(monkeypatch, tmp_path, is_stored):
    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.answers["ImportDocuments"] = {"erased_stored": is_stored}
    monkeypatch.setattr(fork, "access_to_node", lambda _: cluster.access)
    monkeypatch.setattr(fork, "_fork_space", returning((0, {}, {"timer": bytes(8)})))
    assert (cluster.moot("space fork timer copy --from restored").code == 0) == is_stored
    assert [(each.space, each.erased) for each in cluster.asked("ImportDocuments")] == [("copy", {"timer": bytes(8)})]
