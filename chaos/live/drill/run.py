"""Runs a drill: starts a cluster under write load, causes the chosen disasters in turn, and verifies each repair."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from chaos.live.drill import journal
from chaos.live.drill.disasters import DISASTERS, POISON, DrillContext
from chaos.live.drill.terminal import Terminal
from chaos.live.drill.writers import SPACE, DrillFailed, Writers
from chaos.live.processes import LiveCluster, NotReached
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed

SHARDS: Final = 2
ARCHIVE_EVERY_MS: Final = 200


@dataclass(frozen=True, slots=True)
class DisasterResult:
    """The result of one disaster in a recovery drill, after the recovery from it was verified.

    `kept` and `lost` count the acknowledged commands that survived and that did not.
    """

    disaster: str
    kept: int
    lost: int


@dataclass(slots=True)
class Report:
    """The result of a disaster recovery drill. `failure` is the reason that it stopped, or empty if it passed."""

    survived: list[DisasterResult] = field(default_factory=list)
    failure: str = ""


async def run_drill(
    folder: Path, names: Collection[str], tell: Callable[[str], None], *, manual: bool, patience_s: float
) -> Report:
    """Run a drill in an empty directory.

    tell: prints one line.
    manual: whether the user types the repair commands.
    patience_s: the timeout for a repair.
    """
    report, step = Report(), "start"
    archive = folder / "archive"
    archive.mkdir()
    settings: dict[str, str | int] = {"archive": str(archive), "archive_every_ms": ARCHIVE_EVERY_MS, "halt_hook": POISON}
    live = LiveCluster(folder / "cluster", shards=SHARDS, settings=settings)
    spare = LiveCluster(folder / "restored", 1, shards=SHARDS, settings=settings)
    try:
        async with live:
            await live.deploy(SPACE, Path(journal.__file__))
            async with Writers(live, SHARDS) as writers:
                scene = DrillContext(live, spare, archive, writers, Terminal(folder, tell, manual=manual), patience_s)
                for step in [name for name in DISASTERS if name in names]:
                    report.survived.append(await _survive(scene, step))
    except (DrillFailed, NotReached, ClusterError, CommandFailed) as error:
        report.failure = f"{step}: {error}"
    finally:
        await spare.kill_all()
    return report


async def _survive(scene: DrillContext, name: str) -> DisasterResult:
    disaster, tell = DISASTERS[name], scene.terminal.tell
    tell(f"== {name}: {disaster.__doc__}")
    safe_s = await disaster(scene)
    await scene.writers.until_accepted(scene.live, scene.patience_s)
    await scene.until_status("no error remains", lambda status: all(each["severity"] != "error" for each in status["findings"]))
    kept, lost = await scene.writers.verify(scene.live, safe_s)
    losses = f"{lost} lost as announced, in a higher epoch" if lost else "none lost"
    tell(f"Verified: every shard accepts commands. Acknowledged commands: {kept} kept, {losses}.")
    tell("")
    return DisasterResult(name, kept, lost)
