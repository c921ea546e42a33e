"""`moot shards move`: moves a replica to another node while its shard keeps serving.

The shard's leader performs one step per call, and derives each step from the current configuration. This command only repeats
the call and shows the progress. It is stateless, so it tolerates being interrupted or run twice, and it survives leader
changes.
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

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import changing, if_json, note, out, say, styled, wants_json
from cluster.cli.selection import with_selection
from cluster.cli.shards.commands import ShardNumber
from cluster.foundation.command_errors import CommandFailed, WrongUsage
from cluster.foundation.humanize import counted, duration
from cluster.foundation.suggestions import moot
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.leader import ShardLeader
from cluster.tools.rpc.rows import value_of

MOVE_TIMEOUT_S: Final = 600.0
POLL_MS_MIN: Final = 20
POLL_MS_MAX: Final = 1_000
TROUBLE_PAUSE_MS: Final = 100
_SENTENCES: Final = {
    "adding": "the new replica is added as a learner",
    "catching_up": "the learner catches up",
    "handing_over": "the outgoing leader transfers its leadership",
    "exchanging": "the learner replaces the old replica as a voter",
    "removing": "the old replica is removed",
    "recording": "the shard map is updated",
}


@dataclass(slots=True)
class Progress:
    """The progress of a replica move, as reported by the shard's leader.

    stage_ms: the duration of each stage as measured by this command, in order. A stage can recur after a leader change.
    ended_ms: the duration of the last completed stage.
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

    def record_response(self, answer: Any) -> str:
        """Record a response from the leader. Returns the name of the stage that just ended, or ""."""
        stage = str(value_of(answer, "stage"))
        self.leader = answer.leader
        self.waiting_for = answer.waiting_for
        self.lag_entries = value_of(answer, "lag_entries")
        self.changed |= answer.changed
        self.done = answer.done

        now = time.monotonic()
        ended = ""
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
        parts = [_SENTENCES.get(self.stage, self.stage or "contacting the shard's leader")]
        if self.lag_entries:
            parts.append(f"{counted(self.lag_entries, 'entry', 'entries')} to go")
        if self.waiting_for:
            parts.append(f"waits: {self.waiting_for}")
        return "; ".join(parts)


@changing("moot shards show {shard}")
def move(
    cluster: Cluster,
    shard: ShardNumber,
    leaving: Annotated[str, typer.Option("--from", help="Source node.", metavar="NODE")],
    joining: Annotated[
        str, typer.Option("--to", help="Target node. It must not already have a replica of the shard.", metavar="NODE")
    ],
    force: Annotated[bool, typer.Option("--force", help="Start even if the target node appears to be dead.")] = False,
    timeout: Annotated[
        float, typer.Option("--timeout", help="Time to wait for the move, in seconds.", min=0.1)
    ] = MOVE_TIMEOUT_S,
) -> None:
    """Move a replica of a shard to another node while the shard keeps serving.

    The new replica first catches up as a non-voting learner. It then replaces the old replica as a voter through joint
    consensus, which requires a majority of both the old and the new voters. Finally, the old replica is deleted. The number of
    voters never decreases. If the old replica is the leader, it transfers its leadership first.

    You can interrupt the command at any time. `moot shards show` shows the state of the move, and running the command again
    resumes it. Repeating a completed move has no effect. To undo a move before the new replica becomes a voter, move from the
    new node back to the old node.

    Exit codes: 0 moved, or already moved. 1 timed out: run the command again. 3 no node is reachable, or the shard has no
    leader. 4 rejected, nothing changed: no such shard or node, nothing to move, or another change is in progress. 130
    interrupted.

    Example: moot shards move 3 --from n1 --to n4
    """
    addresses = cluster.routes
    leaving, joining = (cluster.node_id(name) for name in (leaving, joining))
    if leaving == joining:
        raise WrongUsage(
            f"cannot move a replica from {leaving} to the same node",
            state="nothing was sent",
            next_step=f"{moot('shards show', shard)}; moot nodes",
        )

    progress = Progress(shard, leaving, joining)
    try:
        run(_drive_with_progress(addresses, progress, timeout, force))
    except KeyboardInterrupt:
        note(f"\nstopped waiting; {with_selection(_resume_advice(progress))}")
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


def _resume_advice(progress: Progress) -> str:
    return f"`{moot('shards show', progress.shard)}` shows the progress; repeat the command to resume"


async def _drive_with_progress(addresses: list[NodeRoute], progress: Progress, timeout_s: float, force: bool) -> None:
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
    addresses: list[NodeRoute], progress: Progress, timeout_s: float, force: bool, report: Callable[[str], None]
) -> None:
    """Request steps from the leader until the move is complete.

    Raises ClusterError if the move is rejected, and CommandFailed on a timeout.
    """
    deadline = progress.began + timeout_s
    leader = ShardLeader(progress.shard, await gateways(addresses), deadline)

    while True:
        answer = await leader.attempt("MoveReplica", from_node=progress.leaving, to_node=progress.joining, force=force)
        pause_ms = TROUBLE_PAUSE_MS
        if answer is None:
            progress.waiting_for = leader.trouble
            report("")
        else:
            report(progress.record_response(answer))
            pause_ms = min(max(answer.retry_after_ms, POLL_MS_MIN), POLL_MS_MAX)

        if progress.done:
            return
        if time.monotonic() >= deadline:
            raise CommandFailed(
                f"shard {progress.shard}: not moved from {progress.leaving} to {progress.joining} within {timeout_s:g} s; "
                f"{progress.sentence()}",
                state="the shard keeps serving, and the move can be resumed",
                next_step=_resume_advice(progress),
                reason="NOT_DONE",
            )
        await asyncio.sleep(pause_ms / 1000)
