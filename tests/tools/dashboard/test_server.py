"""Tests for the dashboard's HTTP server, in front of nodes that do not respond."""

import pytest

from tests.tools.devserver.dashboard_serving import dashboard
from tests.tools.stub_nodes import StubNodes


@pytest.mark.parametrize("path", ["/api/line", "/api/do"])
async def test_a_dashboard_without_actions_denies_orders(path):
    nodes = StubNodes("n1")
    nodes.down = {"n1"}
    async with dashboard(lambda: nodes.routes) as served:
        answer = await served.post(path, {})
    assert (answer.status, answer.json["error"]["message"]) == (403, "this dashboard was started with --read-only")
