"""The round trip with which a tool consents to a plan that it knows to be harmless, as in a space that it has just created."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from cluster.errors import ConsentRequired


async def consenting(admin: Callable[..., Awaitable[Any]], method: str, **fields: Any) -> Any:
    """Make an admin call, and repeat it with the digest of its plan if it needs consent."""
    try:
        return await admin(method, **fields)
    except ConsentRequired as error:
        return await admin(method, **fields | {"consent": error.details["digest"]})
