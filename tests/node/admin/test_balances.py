"""Tests for funding the balances of spaces in a real cluster."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from cluster.client import connect
from cluster.errors import Unavailable
from cluster.node.admin import balances
from cluster.node.system_document import send_until_answered
from tests.node.admin.field_versions import FIRST, files
from tests.node.membership.founding import a_cluster

pytestmark = pytest.mark.slow


async def test_a_payment_counts_once_if_the_account_cannot_be_read_then(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The read's error says that nothing changed, which would make the client pay again."""
    troubles = [Unavailable("the shard of the account has no leader")]

    async def read(*arguments: Any, **options: Any) -> Any:
        if troubles:
            raise troubles.pop()
        return await send_until_answered(*arguments, **options)

    monkeypatch.setattr(balances, "send_until_answered", read)
    async with (
        a_cluster(tmp_path, placement="off") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):
        await client.admin("DeploySpace", space="notes", files=files(FIRST))
        with suppress(Unavailable):
            await client.admin("FundSpace", space="notes", steps=1_000)
        assert (await client.admin("GetUsage", space="notes")).balance.paid == 1_000
