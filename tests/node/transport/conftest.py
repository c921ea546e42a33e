"""Fixtures that run each asynchronous test here on both event loops that a node may use, over sockets on 127.0.0.1."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

import pytest
import uvloop

from tests.idle_time import IdleTimeLoop


def pytest_asyncio_loop_factories(
    config: pytest.Config, item: pytest.Item
) -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]]:
    return {"asyncio": IdleTimeLoop, "uvloop": uvloop.new_event_loop}
