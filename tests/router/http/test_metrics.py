"""Tests that a secure cluster serves metrics on the client port only to callers with at least the observer role."""

from __future__ import annotations

import json
import logging
import time
from collections.abc import AsyncIterator

import pytest

from cluster.router.http.guard import App, Receive, Scope, Send
from cluster.router.http.metrics import METRICS
from tests.router.http.secure_browser import SecureBrowser
from tests.router.http_serving import Browser, MemoryBackend
from tests.router.secure import SIGNER, serving_securely
from tests.router.serving import serving

SHOWN = b"moot_nodes_alive 3.0\n"


def metrics() -> App:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"%d" % len(SHOWN))]})
        await send({"type": "http.response.body", "body": SHOWN})

    return app


@pytest.fixture
async def scraper() -> AsyncIterator[SecureBrowser]:
    async with serving_securely(metrics=metrics) as caller:
        yield SecureBrowser(caller.port)


@pytest.mark.parametrize("who", ["oscar@staff", "olga@staff", "n1@node"])
async def test_observers_and_operators_get_metrics_under_any_host_name_of_the_node(scraper: SecureBrowser, who: str) -> None:
    scraper.who = who
    for host in (f"localhost:{scraper.port}", "10.1.2.3:7400"):
        answer = await scraper.get(METRICS, host=host)
        assert (answer.status, answer.body) == (200, SHOWN)


async def test_other_callers_learn_which_role_they_need(scraper: SecureBrowser, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    for who in ("alice@staff", "owen@staff"):
        scraper.who = who
        refused = await scraper.get(METRICS)
        assert (refused.status, refused.error["details"]) == (403, {"role": "observer"})
        assert f"moot access grant {who} observer" in refused.error["message"]
    scraper.who = ""
    refused = await scraper.get(METRICS)
    assert (refused.status, refused.error["details"]) == (401, {"cause": "missing"})
    limited = SIGNER.create("oscar@staff", 60, int(time.time()), ["text"])
    assert (await scraper.get(METRICS, authorization=f"Bearer {limited}")).error["details"] == {"spaces": "text"}
    outcomes = [json.loads(record.message)["outcome"] for record in caplog.records]
    assert outcomes == ["PERMISSION_DENIED", "PERMISSION_DENIED", "UNAUTHENTICATED missing", "PERMISSION_DENIED"]


async def test_a_plain_cluster_serves_no_metrics_on_the_http_port() -> None:
    backend = MemoryBackend()
    async with serving(backend, metrics=metrics) as caller:
        assert (await Browser(caller.port, backend).get(METRICS)).status == 404
