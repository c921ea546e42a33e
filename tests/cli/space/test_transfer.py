"""Tests which source `moot space export` reads, and the summaries of `export` and `import`."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.cli import cluster_calls
from cluster.cli.space import exporting, importing
from cluster.errors import Unavailable
from cluster.foundation.command_errors import Exit
from tests.cli.stub_cluster import StubCluster, returning


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    """A cluster of three documents, two of which each node has. pauses: the seconds for which the command has waited."""
    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.pauses = []
    cluster.answers |= {"ExportDocuments": {"documents": [{}, {}, {}]}, "ExportLocalDocuments": {"documents": [{}, {}]}}

    async def export_space(admin, space, out, report):
        report.transferred = len((await admin("ExportDocuments", space=space)).documents)

    async def sleep(seconds):
        cluster.pauses.append(seconds)

    monkeypatch.setattr(exporting, "export_space", export_space)
    monkeypatch.setattr(exporting, "asyncio", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(cluster_calls, "_refusal", returning(""))
    return cluster


@pytest.mark.parametrize(
    ("option", "what"), [("", "3 documents of chat"), ("--node n2", "2 documents of chat from the replicas of n2 alone")]
)
def test_an_export_reads_only_the_replicas_of_a_named_node(cluster, option, what):
    assert cluster.moot(f"space export chat chat.jsonl {option}").out == f"exported {what} to chat.jsonl\n"


def test_an_export_waits_briefly_for_its_node_and_then_writes_nothing(cluster):
    cluster.answers["ListNodes"] = Unavailable("n1 has no connection to n2")
    done = cluster.moot("space export chat chat.jsonl --node n2")
    assert (done.code, list(cluster.folder.iterdir())) == (Exit.REFUSED, [])
    assert "n2 cannot be reached, and only it can export its replicas" in done.err
    assert cluster.pauses == [exporting.REACH_PAUSE_S] * exporting.REACH_ATTEMPTS


def test_an_import_counts_the_documents_that_were_already_present(cluster, monkeypatch):
    async def import_rows(admin, space, text, options, report):
        report.transferred = 2
        report.existing = 1

    monkeypatch.setattr(importing, "import_rows", import_rows)
    (cluster.folder / "rows.csv").write_text("key\na\nb\nc\n")
    assert cluster.moot("space import chat rows.csv --key key").out == "imported 2 documents into chat; 1 already present\n"
