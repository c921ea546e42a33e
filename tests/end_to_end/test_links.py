"""Tests for links on real nodes: a viewer sees another document's export, and an operator sees why a value is missing."""

from __future__ import annotations

from pathlib import Path

import chaos.documents.mirror
from chaos.live.processes import LiveCluster
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import Finished
from tests.end_to_end.clusters import moot_tells, run_moot


async def links_when(live: LiveCluster, why: str) -> Finished:
    """What `moot doc links` shows as soon as it gives this reason. A node that has just lost its leadership is behind."""
    return await moot_tells(
        live, "doc", "links", "mirror/one", that=lambda told: [row["why"] for row in told["links"]] == [why]
    )


async def test_a_viewer_sees_a_change_of_another_document_and_moot_reports_what_is_missing(live: LiveCluster) -> None:
    await live.deploy("mirror", Path(f"{chaos.documents.mirror.__file__}:Mirror"))
    async with live.client(principal="ann@acme") as ann:
        one, other = ann.document("mirror", "one"), ann.document("mirror", "other")
        await one.create()
        await one.send("look", {"keys": ["other"]})
        missing = await links_when(live, "was never created")
        assert missing.code == Exit.NO, missing.err
        (row,) = missing.json["links"]
        assert (row["source"], row["export"], row["value"]) == ("mirror/other", "shown", None)
        async with one.watch() as watch:
            await other.create()
            await other.send("put", {"number": 7})
            async for change in watch:
                if change.view["seen"] == 7:
                    break
        there = await links_when(live, "")
        assert there.code == Exit.DONE, there.out
        assert (there.json["links"][0]["value"], there.json["links"][0]["why"]) == ('{"number":7,"peak":7}', "")
    replayed = await run_moot(live, "doc", "replay", "mirror/one")
    assert replayed.json["equal"]
