"""A client for calls to a shard's leader, given only seed addresses of the cluster.

Leaders change and nodes fail while an operator works. All calls here are safe to retry, so a call follows NOT_LEADER hints,
fails over to other nodes when one does not respond, and gives up only at its deadline.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Sequence
from typing import Any, Final

from cluster.errors import Applied, ClusterError, NotLeader, OutcomeUnknown, RetryableError, Unavailable
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.foundation.suggestions import moot
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.gateways import first_answers, gateways
from cluster.v1 import admin_pb2

PAUSE_S: Final = 0.1
CALL_TIMEOUT_S: Final = 5.0
CHECK_EVERY_S: Final = 1.0
ELECTION_S: Final = 15.0
"""An election takes seconds. A shard that is leaderless for longer than this needs an operator."""


# lost quorums

Lost = dict[str, Any]
"""A shard's ID under the key `shard`, and the nodes of its dead voters under `missing`."""


async def lost_quorums(addresses: Sequence[NodeRoute]) -> list[Lost]:
    """Return the shards that have lost their quorum, according to the first node that responds."""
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


def recovery_advice(missing: Sequence[str]) -> str:
    """Describe an operator's options for missing nodes, and their consequences."""
    names = ", ".join(missing)
    return (
        f"restart {names} to recover without data loss; if their disks are lost, continue without the data that only they had: "
        f"{moot('shards recover', lost=','.join(missing), dry_run=True)}"
    )


async def check_quorum(shard: int, addresses: Sequence[NodeRoute]) -> None:
    """Raise CommandFailed if the shard has lost its quorum, in which case waiting for a leader is pointless.

    A partitioned node reports quorum loss for many shards, so all responding nodes must agree.
    """
    statuses = [answer for answer in (await first_answers(addresses)).values() if not isinstance(answer, ClusterError)]
    if not statuses or not all(shard in status.shards_without_quorum for status in statuses):
        return
    missing: list[str] = next((each["missing"] for each in await lost_quorums(addresses) if each["shard"] == shard), [])
    raise _no_leader(
        f"shard {shard} has no leader: no majority of its voters is alive",
        recovery_advice(missing) if missing else "`moot shards list` shows which nodes are missing",
    )


def _no_leader(what: str, next_step: str) -> CommandFailed:
    state = "the shard accepts no changes until it has a leader"
    return CommandFailed(what, state=state, next_step=next_step, code=Exit.UNREACHABLE, reason="NO_LEADER")


class ShardLeader:
    """A client that calls the leader of one shard and follows leadership changes.

    routes: the route to every known node, by ID.
    deadline: when to give up, in terms of `time.monotonic()`.
    """

    def __init__(self, shard: int, routes: dict[str, NodeRoute], deadline: float) -> None:
        self.shard = shard
        self._routes = routes
        self._deadline = deadline
        self._address = next(iter(routes.values()))

        self._hinted = ""
        """The node that was named in the last leader hint, until it responds."""
        self._unreached: dict[str, str] = {}
        """The connection error of each hinted leader that was unreachable, by node ID."""
        self.trouble = ""
        """Why the last attempt failed, or empty if it succeeded."""
        self._leads = False
        """Whether the last response named a leader."""
        self._checked = -math.inf
        """When the shard's quorum was last checked."""
        self._leaderless_since = math.inf
        """When nodes started to report that they know no leader."""
        self._in_doubt = False
        """Whether a call since the leader's last response has an unknown outcome."""

    async def attempt(self, method: str, **fields: Any) -> Any:
        """Make one attempt, and return the leader's response, or None if a retry may succeed (`trouble` has the reason).

        Raises ClusterError for a non-retryable error, or CommandFailed if the shard cannot elect a leader without an operator.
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
            no_leader = f"{self._address} does not lead shard {self.shard}, and no leader is known"
            self.trouble = self._unreached.get(self._hinted, f"{self._hinted} reportedly leads" if self._hinted else no_leader)
            hint = error.details.get("leader_gateway_address", "")
            self._advance(self._routes.get(self._hinted) or (self._address.access.at(hint) if hint else None))
            return None
        except (Unavailable, OutcomeUnknown) as error:
            self._in_doubt |= error.applied is Applied.UNKNOWN and not fields.get("dry_run")
            self.trouble = f"{self._address}: {error.message}"
            if self._hinted:
                self.trouble = f"{self._hinted} reportedly leads shard {self.shard} but cannot be reached at {self.trouble}"
                self._unreached[self._hinted] = self.trouble
                self._hinted = ""
            self._advance(None)
            return None
        except RetryableError as error:
            self.trouble = error.message
            return None
        except ClusterError as error:
            if self._in_doubt:  # a refusal describes only the last attempt
                error.applied = Applied.UNKNOWN
            raise

        self._in_doubt = False
        self.trouble = self._hinted = ""
        self._leads = bool(answer.leader)
        self._leaderless_since = math.inf
        return answer

    async def _check_leader(self) -> None:
        """Raise CommandFailed if waiting for a leader is pointless."""
        now = time.monotonic()
        if now - self._leaderless_since >= ELECTION_S:
            raise _no_leader(
                f"shard {self.shard} has had no leader for {ELECTION_S:.0f} s, although a majority of its voters is alive",
                f"find the cause: moot shards list --halted; {moot('shards show', self.shard)}",
            )
        if now - self._checked >= CHECK_EVERY_S:
            self._checked = now
            await check_quorum(self.shard, list(self._routes.values()))

    async def ask(self, method: str, **fields: Any) -> Any:
        """Return the leader's response, retrying as needed. Raises ClusterError, or CommandFailed at the deadline."""
        while True:
            answer = await self.attempt(method, **fields)
            if answer is not None:
                return answer
            if time.monotonic() >= self._deadline:
                raise CommandFailed(
                    f"no leader of shard {self.shard} responded in time; last error: {self.trouble}",
                    state="the request may have taken effect",
                    next_step=f"{moot('shards show', self.shard)}; then retry",
                    code=Exit.UNREACHABLE,
                    reason="NO_LEADER",
                )
            await asyncio.sleep(PAUSE_S)

    def _advance(self, hint: NodeRoute | None) -> None:
        """Select the next node to call: the hinted leader, or else the next node in the list."""
        if hint and hint != self._address:
            self._address = hint
            return
        addresses = list(self._routes.values())
        index = addresses.index(self._address) + 1 if self._address in addresses else 0
        self._address = addresses[index % len(addresses)]
