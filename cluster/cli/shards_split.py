"""`moot shards split`: splits a shard in two while it keeps serving.

The command has the cluster store the plan, then it watches. The leader of the shard carries the plan out, also after a change
of leaders. So the command may be interrupted or run again.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass, field
from typing import Annotated, Any, Final

import typer

from cluster.cli.output import changing, if_json, note, say
from cluster.cli.reach import Cluster, document_of, run
from cluster.cli.shards import ShardNumber
from cluster.command_errors import CommandFailed, WrongUsage
from cluster.ids import SYSTEM_SHARD
from cluster.overview.calls import Place
from cluster.overview.gateways import gateways
from cluster.overview.leader import ShardLeader, check_quorum
from cluster.overview.rows import row_of
from cluster.overview.words import counted, duration, size
from cluster.shardmap.hashing import HASH_SPACE, key_hash

SPLIT_TIMEOUT_S: Final = 600.0
POLL_S: Final = 0.1


@dataclass(slots=True)
class Watched:
    """The progress of a split.

    changed: whether this command made the plan. divided_ms: how long it took until the shard map had both shards.
    """

    shard: int
    at: int | None
    began: float = field(default_factory=time.monotonic)
    answer: Any = None
    content: Any = None
    changed: bool = False
    divided_ms: float | None = None
    trouble: str = ""

    def heard(self, answer: Any) -> None:
        """Take an answer of the leader."""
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
        """Whether both shards serve."""
        return bool(self.answer is not None and self.answer.divided and self.answer.leader and self.answer.child_leader)

    def sentence(self) -> str:
        """The current state of the split, on one line."""
        if self.answer is None:
            return self.trouble or "the shard's leader is asked"
        if not self.answer.divided:
            return "the plan stands, and every replica prepares its half"
        return f"shard {self.answer.child_shard_id} elects its leader"


@changing("moot shards show {shard}")
def split(
    cluster: Cluster,
    shard: ShardNumber,
    at: Annotated[
        str,
        typer.Option("--at", help="The first key hash of the new shard, as `moot shards list` writes them.", metavar="HASH"),
    ] = "",
    at_key: Annotated[
        str, typer.Option("--at-key", help="The new shard begins with the hash of this document.", metavar="SPACE/KEY")
    ] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show where it would be split.")] = False,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until both shards serve.")] = True,
    timeout: Annotated[float, typer.Option("--timeout", help="Seconds until this stops waiting.", min=0.1)] = SPLIT_TIMEOUT_S,
) -> None:
    """Split a shard in two.

    The shard keeps its lower key hashes. The upper ones go to a new shard on the same nodes. Without --at both get about the
    same number of bytes. Documents, sessions, alarms and open streams continue. Afterwards the cluster spreads the leaders and
    replicas of both shards by itself.

    The cluster splits large and busy shards by itself (see `moot shards why`). Split a shard by hand before load that you
    expect. Shards cannot be merged yet.

    You may interrupt the command at any time: the plan is stored, and the shard's leader carries it out. The same command with
    the same --at continues to wait.

    Exit codes: 0 split, or planned with --no-wait. 1 not finished in time; the split continues. 3 no node answers, or the shard
    or shard 0 has no leader. 4 refused, nothing changed: no such shard, nothing to split there, or a split elsewhere has begun.
    130 interrupted.

    Example: moot shards split 3
    """
    if at and at_key:
        raise _misused("--at and --at-key both say where")
    watched = Watched(shard, _hash_of(at) if at else None)
    if at_key:
        document = document_of(at_key)
        watched.at = key_hash(document.space, document.key)
    addresses = cluster.places
    try:
        run(_drive(addresses, watched, timeout, dry_run=dry_run, wait=wait))
    except KeyboardInterrupt:
        note(f"\nstopped waiting; {_goes_on(watched)}")
        raise
    if_json(_row(watched))
    _print(watched, dry_run=dry_run)


def _hash_of(text: str) -> int:
    try:
        at = int(text.removeprefix("0x"), 16)
    except ValueError:
        raise _misused(f"{text!r} is no key hash: eight hexadecimal digits, like 7fffffff") from None
    if not 0 <= at < HASH_SPACE:
        raise _misused(f"{text} is no key hash: they go to ffffffff")
    return at


def _misused(what: str) -> CommandFailed:
    return WrongUsage(what, state="nothing was asked", next_step="moot shards list shows hashes")


async def _drive(addresses: list[Place], watched: Watched, timeout_s: float, *, dry_run: bool, wait: bool) -> None:
    """Find the hash to split at, make the plan, and watch until both shards serve.

    The hash is found first. So a call that is repeated, because its answer was lost, asks for the same plan.
    Raises ClusterError for a refusal, CommandFailed when the time is over or there is no leader.
    """
    deadline = watched.began + timeout_s
    places = await gateways(addresses)
    for needed in (watched.shard, SYSTEM_SHARD):  # the leader of shard 0 stores the plan
        await check_quorum(needed, list(places.values()))
    leader = ShardLeader(watched.shard, places, deadline)
    if watched.at is None or dry_run:
        found = await leader.ask("SplitShard", dry_run=True, **({} if watched.at is None else {"at": watched.at}))
        watched.at, watched.content = found.at, found.content if found.HasField("content") else None
        if dry_run:
            watched.answer = found
    while not dry_run:
        answer = await leader.attempt("SplitShard", at=watched.at)
        if answer is None:
            watched.trouble = leader.trouble
        else:
            watched.heard(answer)
            if watched.done or not wait:
                return
        if time.monotonic() >= deadline:
            raise CommandFailed(
                f"shard {watched.shard} is not divided within {timeout_s:g} s; {watched.sentence()}",
                state="the shard goes on serving" + (", and the plan stands" if watched.answer is not None else ""),
                next_step=_goes_on(watched),
                reason="NOT_DONE",
            )
        await asyncio.sleep(POLL_S)


def _goes_on(watched: Watched) -> str:
    again = f"moot shards split {watched.shard}" + (f" --at {watched.at:08x}" if watched.at is not None else "")
    return f"moot shards show {watched.shard} says where it stands; {again} goes on waiting"


def _row(watched: Watched) -> dict[str, Any]:
    return {
        **row_of(watched.answer),
        "shard": watched.shard,
        "at": watched.at,
        "changed": watched.changed,
        "content": watched.content and row_of(watched.content),
        "divided_ms": None if watched.divided_ms is None else round(watched.divided_ms, 1),
        "took_ms": round(watched.took_ms, 1),
    }


def _print(watched: Watched, *, dry_run: bool) -> None:
    answer, content, at = watched.answer, watched.content, watched.at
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
        say(f"shard {watched.shard} is divided into {both}", hint=duration(watched.took_ms))
    else:
        say(f"shard {watched.shard} is to be divided at {at:08x}; the new one is {answer.child_shard_id}")
