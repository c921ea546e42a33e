"""`moot shards split`: splits a shard in two while it keeps serving.

The command stores a split plan in the cluster and then polls its progress. The shard's leader executes the plan, even across
leader changes, so the command can be interrupted or repeated.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass, field
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import Cluster, document_of, run
from cluster.cli.output import changing, if_json, note, say
from cluster.cli.selection import with_selection
from cluster.cli.shards.commands import ShardNumber
from cluster.foundation.command_errors import CommandFailed, WrongUsage
from cluster.foundation.humanize import counted, duration, size
from cluster.foundation.suggestions import moot
from cluster.ids import SYSTEM_SHARD
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.leader import ShardLeader, check_quorum
from cluster.tools.rpc.rows import row_of

SPLIT_TIMEOUT_S: Final = 600.0
POLL_S: Final = 0.1


@dataclass(slots=True)
class SplitProgress:
    """The progress of a shard split, as observed by `moot shards split`.

    changed: whether this command started the split, rather than finding it already planned.
    divided_ms: the time until the shard map contained both shards.
    """

    shard: int
    at: int | None
    began: float = field(default_factory=time.monotonic)
    answer: Any = None
    content: Any = None
    changed: bool = False
    divided_ms: float | None = None
    trouble: str = ""

    def record_response(self, answer: Any) -> None:
        """Record a response from the leader."""
        self.answer = answer
        self.at = answer.at
        self.changed |= answer.changed
        if answer.divided and self.divided_ms is None:
            self.divided_ms = self.took_ms

    @property
    def took_ms(self) -> float:
        return (time.monotonic() - self.began) * 1000

    @property
    def done(self) -> bool:
        """Whether both shards are serving."""
        return bool(self.answer is not None and self.answer.divided and self.answer.leader and self.answer.child_leader)

    def sentence(self) -> str:
        """The current state of the split, on one line."""
        if self.answer is None:
            return self.trouble or "contacting the shard's leader"
        if not self.answer.divided:
            return "the plan is stored, and the replicas are preparing the split"
        return f"shard {self.answer.child_shard_id} elects its leader"


@changing("moot shards show {shard}")
def split(
    cluster: Cluster,
    shard: ShardNumber,
    at: Annotated[
        str,
        typer.Option(
            "--at", help="First key hash of the new shard, in hexadecimal as shown by `moot shards list`.", metavar="HASH"
        ),
    ] = "",
    at_key: Annotated[
        str, typer.Option("--at-key", help="Document whose key hash is the first of the new shard.", metavar="SPACE/KEY")
    ] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the split point.")] = False,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until both shards are serving.")] = True,
    timeout: Annotated[
        float, typer.Option("--timeout", help="Time to wait for the split, in seconds.", min=0.1)
    ] = SPLIT_TIMEOUT_S,
) -> None:
    """Split a shard in two.

    The shard keeps the lower part of its hash range, and a new shard on the same nodes takes the upper part. By default, the
    two parts have about the same size in bytes. Documents, sessions, alarms and open streams are not interrupted. Afterwards,
    the cluster rebalances the leaders and replicas of both shards.

    The cluster splits large and busy shards automatically (see `moot shards why`), so split manually only ahead of expected
    load. Shards cannot be merged yet.

    You can interrupt the command at any time, because the plan is stored and the shard's leader executes it. To resume waiting,
    repeat the command with the same --at.

    Exit codes: 0 split, or planned (--no-wait). 1 timed out; the split continues. 3 no node is reachable, or the shard or shard
    0 has no leader. 4 rejected, nothing changed: no such shard, invalid split point, or a split at another point has started.
    130 interrupted.

    Example: moot shards split 3
    """
    if at and at_key:
        raise _usage_error("--at and --at-key are mutually exclusive")
    watched = SplitProgress(shard, _hash_of(at) if at else None)
    if at_key:
        document = document_of(at_key)
        watched.at = key_hash(document.space, document.key)
    addresses = cluster.routes
    try:
        run(_drive(addresses, watched, timeout, dry_run=dry_run, wait=wait))
    except KeyboardInterrupt:
        note(f"\nstopped waiting; {with_selection(_goes_on(watched))}")
        raise
    if_json(_row(watched))
    _print(watched, dry_run=dry_run)


def _hash_of(text: str) -> int:
    try:
        at = int(text.removeprefix("0x"), 16)
    except ValueError:
        raise _usage_error(f"{text!r} is not a key hash: expected eight hexadecimal digits, such as 7fffffff") from None
    if not 0 <= at < HASH_SPACE:
        raise _usage_error(f"{text} is not a key hash: the maximum is ffffffff")
    return at


def _usage_error(message: str) -> CommandFailed:
    return WrongUsage(message, state="nothing was sent", next_step="`moot shards list` shows hashes")


async def _drive(addresses: list[NodeRoute], watched: SplitProgress, timeout_s: float, *, dry_run: bool, wait: bool) -> None:
    """Find the split point, store the plan, and poll until both shards are serving.

    The split point is fixed first, so that a retry after a lost response requests the same plan.

    Raises ClusterError if the split is rejected, and CommandFailed on a timeout or if there is no leader.
    """
    deadline = watched.began + timeout_s
    routes = await gateways(addresses)
    for needed in (watched.shard, SYSTEM_SHARD):  # the leader of shard 0 stores the plan
        await check_quorum(needed, list(routes.values()))

    leader = ShardLeader(watched.shard, routes, deadline)
    if watched.at is None or dry_run:
        found = await leader.ask("SplitShard", dry_run=True, **({} if watched.at is None else {"at": watched.at}))
        watched.at = found.at
        watched.content = found.content if found.HasField("content") else None
        if dry_run:
            watched.answer = found

    while not dry_run:
        answer = await leader.attempt("SplitShard", at=watched.at)
        if answer is None:
            watched.trouble = leader.trouble
        else:
            watched.record_response(answer)
            if watched.done or not wait:
                return
        if time.monotonic() >= deadline:
            raise CommandFailed(
                f"shard {watched.shard} was not split within {timeout_s:g} s; {watched.sentence()}",
                state="the shard keeps serving" + (", and the split is still planned" if watched.answer is not None else ""),
                next_step=_goes_on(watched),
                reason="NOT_DONE",
            )
        await asyncio.sleep(POLL_S)


def _goes_on(watched: SplitProgress) -> str:
    command = moot("shards split", watched.shard, at=None if watched.at is None else f"{watched.at:08x}")
    return f"`{moot('shards show', watched.shard)}` shows the progress; `{command}` resumes waiting"


def _row(watched: SplitProgress) -> dict[str, Any]:
    return {
        **row_of(watched.answer),
        "shard": watched.shard,
        "at": watched.at,
        "changed": watched.changed,
        "content": watched.content and row_of(watched.content),
        "divided_ms": None if watched.divided_ms is None else round(watched.divided_ms, 1),
        "took_ms": round(watched.took_ms, 1),
    }


def _print(watched: SplitProgress, *, dry_run: bool) -> None:
    answer = watched.answer
    content = watched.content
    at = watched.at
    if content is not None:
        seen = "" if content.complete else "at least "
        below = f"{content.below_permille / 10:.0f} % of that is below {at:08x}"
        say(
            f"shard {watched.shard} holds {seen}{counted(content.documents, 'document')}, {size(content.bytes)}; {below}", "dim"
        )

    if dry_run:
        say(f"shard {watched.shard} would keep the hashes below {at:08x}, and a new shard get the others")
    elif watched.done:
        child = f"{answer.child_shard_id} from {at:08x}, led by {answer.child_leader}"
        before = "" if watched.changed else ", as decided before"
        both = f"{watched.shard}, led by {answer.leader}, and {child}{before}"
        say(f"shard {watched.shard} is split into {both}", hint=duration(watched.took_ms))
    else:
        say(f"shard {watched.shard} will be split at {at:08x}; the new shard is {answer.child_shard_id}")
