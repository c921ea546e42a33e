"""What all tests of gateways share."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from cluster.gateway import audit
from tests.gateway.serving import Caller, serving


@pytest.fixture(autouse=True)
def _audit_log_of_a_new_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """It leaves out lines that it had lately, and later says how many. So a test would depend on those before it."""
    monkeypatch.setattr(audit, "_LOOKS", audit.Looks())
    monkeypatch.setattr(audit, "_REFUSALS_SEEN", audit.Looks())
    monkeypatch.setattr(audit, "_ADDRESSES", {})
    monkeypatch.setattr(audit, "_FAILED", audit.Budget())
    monkeypatch.setattr(audit, "_REFUSED", audit.Budget(audit.REFUSALS_PER_SECOND, "refusals"))


@pytest.fixture
async def caller() -> AsyncIterator[Caller]:
    """Calls a plain gateway that has the usual limits."""
    async with serving() as made:
        yield made
