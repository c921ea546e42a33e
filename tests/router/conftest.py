"""Shared fixtures for the gateway tests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping

import pytest

from cluster.router.auth import audit
from tests.idle_time import IdleTimeLoop
from tests.router.serving import Caller, serving


def pytest_asyncio_loop_factories() -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]]:
    """These tests set short timeouts, which a busy machine must not use up."""
    return {"asyncio": IdleTimeLoop}


@pytest.fixture(autouse=True)
def _audit_log_of_a_new_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """It leaves out lines that it had lately, and later says how many. So a test would depend on those before it."""
    monkeypatch.setattr(audit, "_LOOKS", audit.RecentEvents())
    monkeypatch.setattr(audit, "_REFUSALS_SEEN", audit.RecentEvents())
    monkeypatch.setattr(audit, "_ADDRESSES", {})
    monkeypatch.setattr(audit, "_FAILED", audit.AuditRateLimit())
    monkeypatch.setattr(audit, "_REFUSED", audit.AuditRateLimit(audit.REFUSALS_PER_SECOND, "refusals"))


@pytest.fixture
async def caller() -> AsyncIterator[Caller]:
    """Calls a plain gateway that has the usual limits."""
    async with serving() as made:
        yield made
