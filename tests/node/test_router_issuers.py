"""Tests for a member's response to a router that asks for an issuer's newer keys."""

from types import SimpleNamespace

import pytest

from cluster.errors import Unavailable
from cluster.foundation.access import Access, Authority
from cluster.node.core.routers import REFRESH_ISSUER
from cluster.node.router_issuers import serve_refreshes


async def test_a_router_learns_the_version_that_has_the_keys_or_that_the_refresh_failed():
    authorities = (Authority("up", "n1@node", 0), Authority("down", "n1@node", 0))
    metadata = SimpleNamespace(current=SimpleNamespace(version=7, access=Access(authorities=authorities)))
    served = {}

    async def refresh_and_wait(authority, after_s):
        metadata.current.version += authority.name == "up"
        return authority.name == "up"

    leaders = SimpleNamespace(serve_bytes=served.__setitem__)
    serve_refreshes(leaders, metadata, SimpleNamespace(refresh_and_wait=refresh_and_wait))

    assert await served[REFRESH_ISSUER](b"unknown") == b"7"
    assert await served[REFRESH_ISSUER](b"up") == b"8"
    with pytest.raises(Unavailable, match="could not refresh"):
        await served[REFRESH_ISSUER](b"down")
