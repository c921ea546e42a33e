"""Tests which dashboards require an access key."""

from unittest.mock import AsyncMock

import pytest

from cluster.cli.status import dashboard
from cluster.client.context_file import Context
from tests.cli.terminal import called


@pytest.mark.parametrize(("identity", "has_key"), [({"token": "token"}, True), ({"principal": "ann@acme"}, False)])
def test_only_the_dashboard_of_a_secure_cluster_is_served_with_a_key(tmp_path, monkeypatch, identity, has_key):
    serve = AsyncMock()
    monkeypatch.setattr(dashboard, "_serve", serve)
    Context(("127.0.0.1:1",), **identity).save(tmp_path / "a.toml")
    url = called("dashboard", "--context", "a.toml", "--port", "0", "--json", cwd=tmp_path).json["url"]
    _, listening, key, _ = serve.await_args.args
    listening.close()
    assert (bool(key), key in url) == (has_key, True)
