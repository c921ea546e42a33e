"""The event loop configuration for the client tests."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from tests.idle_time import IdleTimeLoop


def pytest_asyncio_loop_factories() -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]]:
    """These tests set short timeouts, which a busy machine must not use up."""
    return {"asyncio": IdleTimeLoop}
