"""Tests that no command replaces a file without --force."""

import pytest

from cluster.cli.output import check_writable
from cluster.cli.space.schema import Format
from cluster.foundation.command_errors import Exit
from cluster.tools.local.examples import example
from tests.cli.stub_cluster import StubCluster

SCHEMA = f"space schema {example('counter')} --output"


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    return StubCluster(monkeypatch, tmp_path)


@pytest.mark.parametrize(
    "command",
    [
        "doc log chat/lobby --export",
        "doc fork chat/lobby --output",
        "doc blob chat/lobby 9f --output",
        "token create ann@staff --ttl 1h --context",
        "space export chat",
        pytest.param(SCHEMA, id="space schema"),
    ],
)
def test_an_existing_file_is_kept(cluster, command):
    kept = cluster.folder / "kept.toml"
    kept.write_text("precious")
    done = cluster.moot(f"{command} kept.toml")
    assert (done.code, "--force" in done.err, kept.read_text()) == (Exit.USAGE, True, "precious")


@pytest.mark.parametrize("form", Format)
def test_a_schema_replaces_its_own_output_but_another_file_only_with_force(cluster, form):
    (cluster.folder / "client").write_text("precious")
    assert [cluster.moot(f"{SCHEMA} client --format {form} {more}").code for more in ("", "--force", "")] == [Exit.USAGE, 0, 0]


def test_an_empty_file_may_be_filled(tmp_path):
    (tmp_path / "made by mktemp").touch()
    assert check_writable(tmp_path / "made by mktemp", force=False) is None
