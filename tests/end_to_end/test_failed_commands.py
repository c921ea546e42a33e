"""Tests on a real node that `moot status` reports failed alarms until `moot doc failures` has resolved them."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from cluster.foundation.command_errors import Exit
from cluster.node.admin.spaces.failures import DOCUMENTS_PER_PAGE
from tests.end_to_end.clusters import moot_prints, moot_tells, run_moot

CODE = """
from datetime import timedelta
from moot import Command, Document, anyone, field, on

class Match(Document):
    gate = anyone
    turns: int = field.public(0)

    @on.construct
    def begin(self, ctx: Command) -> None:
        ctx.after(timedelta(0), self.time_up, id="turn")

    @on.alarm
    def time_up(self, ctx: Command) -> None:
        self.turns += 1 // 0
"""
KEYS = [f"m{number:02}" for number in range(3 * DOCUMENTS_PER_PAGE)]


def warnings(status):
    return [each for each in status.get("findings", ()) if each["about"] == "failed_commands"]


@pytest.mark.slow
async def test_a_failed_alarm_is_a_warning_across_a_restart_until_it_is_resolved(tmp_path: Path) -> None:
    source = tmp_path / "game.py"
    source.write_text(CODE)
    async with LiveCluster(tmp_path / "cluster", nodes=1, shards=2) as live:
        await live.deploy("duels", source)
        async with live.client() as client:
            for key in KEYS:
                await client.document("duels", key).create({})
        await moot_tells(live, "doc", "failures", "duels", that=lambda found: len(found["failures"]) == len(KEYS))
        await live.ask(live.nodes[0], "Checkpoint")
        await live.kill(live.nodes[0])
        live.start_all()
        await live.healthy()
        status = await moot_tells(live, "status", that=lambda status: status["healthy"] and warnings(status))
        (warning,) = warnings(status.json)
        assert (status.code, warning["severity"], "duels/m" in warning["text"]) == (Exit.DONE, "warning", True)
        assert "moot doc failures duels --repeat" in warning["next"]
        assert "alarm time_up" in (await moot_prints(live, "doc", "failures", "duels/m00")).out

        assert (await run_moot(live, "doc", "failures", "duels/typo")).json["error"]["reason"] == "UNKNOWN_DOCUMENT"
        again = await run_moot(live, "doc", "failures", "duels/m00", "--repeat")
        assert (again.code, again.json["failures"][0]["result"]) == (Exit.NO, "failed")
        assert (await run_moot(live, "doc", "failures", "duels/m00", "--dismiss", "--at", "1.2")).code == Exit.REFUSED
        assert (await run_moot(live, "doc", "failures", "duels/m00", "--dismiss", "--at", "1.3")).code == Exit.DONE
        source.write_text(CODE.replace("1 // 0", "1"))
        await live.deploy("duels", source)
        done = await run_moot(live, "doc", "failures", "duels", "--repeat", "--as", "root@acme")
        assert [(row["key"], row["result"]) for row in done.json["failures"]] == [(key, "repeated") for key in KEYS[1:]]
        assert not warnings((await run_moot(live, "status")).json)
        async with live.client() as client:
            assert [(await client.read("duels", key)).value["turns"] for key in KEYS[:2]] == [0, 1]
        assert "repeat the failure at 1.2" in (await moot_prints(live, "doc", "log", "duels/m01")).out
        for key in KEYS[:2]:
            assert (await run_moot(live, "doc", "replay", f"duels/{key}")).json["equal"]
