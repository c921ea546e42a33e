"""Calls to the leader of a shard, when only some addresses of the cluster are known.

Leaders change and nodes fail while an operator works. All calls here may be repeated. So a call follows the hints of
NOT_LEADER, tries the other nodes when one does not answer, and gives up only when its time is over.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Sequence
from typing import Any, Final

from cluster.command_errors import CommandFailed, Exit
from cluster.errors import ClusterError, NotLeader, OutcomeUnknown, RetryableError, Unavailable
from cluster.overview.calls import Place, ask_one
from cluster.overview.gateways import first_answers, gateways
from cluster.v1 import admin_pb2

PAUSE_S: Final = 0.1
CALL_TIMEOUT_S: Final = 5.0
CHECK_EVERY_S: Final = 1.0
ELECTION_S: Final = 15.0
"""An election takes seconds. A shard that has no leader for longer needs help."""


# lost quorums

Lost = dict[str, Any]
"""A shard's number under `shard`, and the nodes of its voters that are not alive under `missing`."""


async def lost_quorums(addresses: Sequence[Place]) -> list[Lost]:
    """Shards that have lost the majority of their voters, as the first node that answers sees them."""
    try:
        address = next(iter((await gateways(addresses)).values()))
        asked = (ask_one(address, method) for method in ("GetStatus", "ListNodes", "ListShards"))
        status, listed, shards = await asyncio.gather(*asked)
    except ClusterError:
        return []
    alive = {node.node_id for node in listed.nodes if node.state == admin_pb2.NODE_STATE_ALIVE}
    stopped = set(status.shards_without_quorum)
    return [
        {"shard": each.shard_id, "missing": sorted({replica.node_id for replica in each.replicas} - alive)}
        for each in shards.shards
        if each.shard_id in stopped
    ]


def way_out(missing: Sequence[str]) -> str:
    """What an operator can do about missing nodes, and what it costs."""
    names = ", ".join(missing)
    return (
        f"start {names} again and nothing is lost; if their disks are gone for good, go on without what only they had: "
        f"moot shards recover --lost {','.join(missing)} --dry-run"
    )


async def check_quorum(shard: int, addresses: Sequence[Place]) -> None:
    """Raise CommandFailed if no majority of the shard's voters is alive: then it gets no leader, however long a command waits.

    A node that was cut off from the others believes that of many shards. So all nodes that answer must agree.
    """
    told = [answer for answer in (await first_answers(addresses)).values() if not isinstance(answer, ClusterError)]
    if not told or not all(shard in status.shards_without_quorum for status in told):
        return
    missing: list[str] = next((each["missing"] for each in await lost_quorums(addresses) if each["shard"] == shard), [])
    raise _no_leader(
        f"shard {shard} has no leader: no majority of its voters is alive",
        way_out(missing) if missing else "moot shards list shows who is missing",
    )


def _no_leader(what: str, next_step: str) -> CommandFailed:
    state = "nothing changes there until it has one"
    return CommandFailed(what, state=state, next_step=next_step, code=Exit.UNREACHABLE, reason="NO_LEADER")


class ShardLeader:
    """Calls to the leader of one shard, also while the leader changes.

    places: by node id, every known node. deadline: by time.monotonic().
    """

    def __init__(self, shard: int, places: dict[str, Place], deadline: float) -> None:
        self.shard = shard
        self._places = places
        self._deadline = deadline
        self._address = next(iter(places.values()))
        self._hinted = ""
        """The node that another node named as the leader, until it answers."""
        self._unreached: dict[str, str] = {}
        """Node id -> why it could not be reached, for nodes that were named as the leader."""
        self.trouble = ""
        """Why the last attempt failed; empty if it succeeded."""
        self._leads = False
        """Whether the last answer named a leader."""
        self._checked = -math.inf
        """When it was last checked whether the shard can have a leader."""
        self._leaderless_since = math.inf
        """Since when no node knows a leader."""

    async def attempt(self, method: str, **fields: Any) -> Any:
        """The leader's answer to one call; None if the same call may succeed after a pause (`trouble` says why it failed).

        Raises ClusterError for an error that a repetition does not change, CommandFailed if the shard gets no leader by itself.
        """
        if not self._leads:
            await self._check_leader()
        self._leads = False
        left_s = self._deadline - time.monotonic()
        try:
            answer = await ask_one(
                self._address, method, timeout_s=max(0.2, min(CALL_TIMEOUT_S, left_s)), shard_id=self.shard, **fields
            )
        except NotLeader as error:
            self._hinted = error.details.get("leader", "")
            self._leaderless_since = math.inf if self._hinted else min(self._leaderless_since, time.monotonic())
            nobody = f"{self._address} does not lead shard {self.shard}, and nobody is known to"
            self.trouble = self._unreached.get(self._hinted, f"{self._hinted} is said to lead" if self._hinted else nobody)
            said = error.details.get("leader_gateway_address", "")
            self._go_on(self._places.get(self._hinted) or (self._address.way.at(said) if said else None))
            return None
        except (Unavailable, OutcomeUnknown) as error:
            self.trouble = f"{self._address}: {error.message}"
            if self._hinted:
                self.trouble = f"{self._hinted} is said to lead shard {self.shard} and cannot be reached at {self.trouble}"
                self._unreached[self._hinted] = self.trouble
                self._hinted = ""
            self._go_on(None)
            return None
        except RetryableError as error:
            self.trouble = error.message
            return None
        self.trouble = self._hinted = ""
        self._leads = bool(answer.leader)
        self._leaderless_since = math.inf
        return answer

    async def _check_leader(self) -> None:
        """Raise CommandFailed if waiting for a leader is useless."""
        now = time.monotonic()
        if now - self._leaderless_since >= ELECTION_S:
            raise _no_leader(
                f"shard {self.shard} has had no leader for {ELECTION_S:.0f} s, although a majority of its voters is alive",
                f"moot shards list --halted and moot shards show {self.shard} say why",
            )
        if now - self._checked >= CHECK_EVERY_S:
            self._checked = now
            await check_quorum(self.shard, list(self._places.values()))

    async def ask(self, method: str, **fields: Any) -> Any:
        """The leader's answer. Raises ClusterError, or CommandFailed if no leader has answered in time."""
        while True:
            answer = await self.attempt(method, **fields)
            if answer is not None:
                return answer
            if time.monotonic() >= self._deadline:
                raise CommandFailed(
                    f"no leader of shard {self.shard} has answered in time; at last: {self.trouble}",
                    state="what was asked may have been done",
                    next_step=f"moot shards show {self.shard}; then send the same again",
                    code=Exit.UNREACHABLE,
                    reason="NO_LEADER",
                )
            await asyncio.sleep(PAUSE_S)

    def _go_on(self, hint: Place | None) -> None:
        """Choose the next node to ask: the one that is said to lead, else the next in the list."""
        if hint and hint != self._address:
            self._address = hint
            return
        addresses = list(self._places.values())
        place = addresses.index(self._address) + 1 if self._address in addresses else 0
        self._address = addresses[place % len(addresses)]
