"""Fixtures for the membership tests."""

from unittest.mock import AsyncMock

import pytest

from cluster.errors import Unavailable
from cluster.node.membership import join_client


@pytest.fixture
def no_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a starting node from dialing the made-up addresses of its peers."""
    monkeypatch.setattr(join_client, "introduce", AsyncMock(side_effect=Unavailable("no response")))
