"""`moot shards move`: moves a replica to another node while its shard keeps serving.

The leader of the shard does the work, one step for each call, and computes each step from the current configuration. This
command only repeats the call and shows the progress. So it may be interrupted, run twice, or meet another leader, and it
stores nothing between runs.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Annotated, Any, Final

import typer
from rich.live import Live
from rich.text import Text

from cluster.cli.output import changing, if_json, note, out, say, styled, wants_json
from cluster.cli.reach import Cluster, run
from cluster.cli.shards import ShardNumber
from cluster.command_errors import CommandFailed, WrongUsage
from cluster.overview.calls import Place
from cluster.overview.gateways import gateways
from cluster.overview.leader import ShardLeader
from cluster.overview.rows import value_of
from cluster.overview.words import counted, duration

MOVE_TIMEOUT_S: Final = 600.0
POLL_MS_MIN: Final = 20
POLL_MS_MAX: Final = 1_000
TROUBLE_PAUSE_MS: Final = 100
_SENTENCES: Final = {
    "adding": "the new replica is made a learner",
    "catching_up": "the learner receives what it lacks",
    "handing_over": "the leader, whose replica goes, hands over",
    "exchanging": "the learner gets its vote and the old replica loses its own",
    "removing": "the old replica is removed",
    "recording": "the new place is written to the shard map",
}


@dataclass(slots=True)
class Progress:
    """The progress of a move, from the answers of the shard's leaders.

    stage_ms: how long each stage took as seen from here, in order. A stage may come again after a change of leaders.
    ended_ms: how long the last finished stage took.
    """

    shard: int
    leaving: str
    joining: str
    began: float = field(default_factory=time.monotonic)
    stage: str = ""
    stage_began: float = 0.0
    stage_ms: dict[str, float] = field(default_factory=dict)
    ended_ms: float = 0.0
    leader: str = ""
    waiting_for: str = ""
    lag_entries: int | None = None
    changed: bool = False
    done: bool = False

    def heard(self, answer: Any) -> str:
        """Take an answer of the leader. Returns the name of the stage that has ended, or an empty text."""
        stage = str(value_of(answer, "stage"))
        self.leader = answer.leader
        self.waiting_for = answer.waiting_for
        self.lag_entries = value_of(answer, "lag_entries")
        self.changed |= answer.changed
        self.done = answer.done
        now, ended = time.monotonic(), ""
        if stage != self.stage:
            if self.stage:
                ended = self.stage
                self.ended_ms = (now - self.stage_began) * 1000
                self.stage_ms[ended] = self.stage_ms.get(ended, 0.0) + self.ended_ms
            self.stage = stage
            self.stage_began = now
        return ended

    @property
    def took_ms(self) -> float:
        return (time.monotonic() - self.began) * 1000

    def sentence(self) -> str:
        """The current state of the move, on one line."""
        parts = [_SENTENCES.get(self.stage, self.stage or "the shard's leader is asked")]
        if self.lag_entries:
            parts.append(f"{counted(self.lag_entries, 'entry', 'entries')} to go")
        if self.waiting_for:
            parts.append(f"waits: {self.waiting_for}")
        return "; ".join(parts)


@changing("moot shards show {shard}")
def move(
    cluster: Cluster,
    shard: ShardNumber,
    leaving: Annotated[str, typer.Option("--from", help="The node that gives its replica away.", metavar="NODE")],
    joining: Annotated[
        str, typer.Option("--to", help="The node that gets the replica. It must not have one yet.", metavar="NODE")
    ],
    force: Annotated[bool, typer.Option("--force", help="Begin even if the new node looks dead.")] = False,
    timeout: Annotated[float, typer.Option("--timeout", help="Seconds until this stops waiting.", min=0.1)] = MOVE_TIMEOUT_S,
) -> None:
    """Move a replica of a shard to another node, while the shard keeps serving.

    First the new replica receives all data as a learner, without a vote. Then it replaces the old replica as a voter, in one
    step that needs a majority of the old voters and of the new voters. Then the old replica is deleted. The shard never has
    fewer voters than before. If the old replica leads the shard, it transfers the leadership first.

    You may interrupt the command at any time; the shard keeps serving. `moot shards show` shows the state of the move, and the
    same command continues it. After the end the same command changes nothing. To undo a move before the new replica votes, move
    from the new node to the old node.

    Exit codes: 0 moved, now or before. 1 not finished in time: run it again. 3 no node answers, or the shard has no leader.
    4 refused, nothing changed: no such shard or node, nothing to move, or another change must end first. 130 interrupted.

    Example: moot shards move 3 --from n1 --to n4
    """
    addresses = cluster.places
    leaving, joining = (cluster.node_id(name) for name in (leaving, joining))
    if leaving == joining:
        raise WrongUsage(
            f"{leaving} cannot take the place of itself",
            state="nothing was asked",
            next_step=f"moot shards show {shard}; moot nodes",
        )
    progress = Progress(shard, leaving, joining)
    try:
        run(_shown(addresses, progress, timeout, force))
    except KeyboardInterrupt:
        note(f"\nstopped waiting; {_half_way(progress)}")
        raise
    if_json(_row(progress))
    if not progress.changed and not progress.stage_ms:
        say(f"shard {shard}: {joining} has a replica and {leaving} has none; nothing to do")
    else:
        say(f"shard {shard}: {joining} votes, {leaving} has no replica any more", hint=duration(progress.took_ms))


def _row(progress: Progress) -> dict[str, Any]:
    return {
        "shard": progress.shard,
        "from": progress.leaving,
        "to": progress.joining,
        "done": progress.done,
        "changed": progress.changed,
        "leader": progress.leader or None,
        "stages_ms": {stage: round(ms, 1) for stage, ms in progress.stage_ms.items()},
        "took_ms": round(progress.took_ms, 1),
    }


def _half_way(progress: Progress) -> str:
    return f"moot shards show {progress.shard} says where it stands, the same command again goes on"


async def _shown(addresses: list[Place], progress: Progress, timeout_s: float, force: bool) -> None:
    if wants_json():
        await _drive(addresses, progress, timeout_s, force, lambda _: None)
        return
    with Live(console=out, auto_refresh=False, transient=True) as live:

        def tell(ended: str) -> None:
            if ended:
                say(styled("  done", "green") + f"  {_SENTENCES.get(ended, ended)}", hint=duration(progress.ended_ms))
            if not progress.done:
                live.update(Text(f"  …     {progress.sentence()}   {duration(progress.took_ms)}"), refresh=True)

        tell("")
        await _drive(addresses, progress, timeout_s, force, tell)


async def _drive(
    addresses: list[Place], progress: Progress, timeout_s: float, force: bool, tell: Callable[[str], None]
) -> None:
    """Ask the leader for one step after the other until the move is done.

    Raises ClusterError for a refusal, CommandFailed when the time is over.
    """
    deadline = progress.began + timeout_s
    leader = ShardLeader(progress.shard, await gateways(addresses), deadline)
    while True:
        answer = await leader.attempt("MoveReplica", from_node=progress.leaving, to_node=progress.joining, force=force)
        pause_ms = TROUBLE_PAUSE_MS
        if answer is None:
            progress.waiting_for = leader.trouble
            tell("")
        else:
            tell(progress.heard(answer))
            pause_ms = min(max(answer.retry_after_ms, POLL_MS_MIN), POLL_MS_MAX)
        if progress.done:
            return
        if time.monotonic() >= deadline:
            raise CommandFailed(
                f"shard {progress.shard}: not moved from {progress.leaving} to {progress.joining} within {timeout_s:g} s; "
                f"{progress.sentence()}",
                state="the shard goes on serving, and the move stands where it stood",
                next_step=_half_way(progress),
                reason="NOT_DONE",
            )
        await asyncio.sleep(pause_ms / 1000)
