"""Tracks the leader of the document's shard during a run."""

from __future__ import annotations

import asyncio
from typing import Final

from chaos.live.authored.findings import Findings
from chaos.live.authored.record import LeaderChange
from chaos.live.authored.tested_cluster import TestedCluster
from cluster.errors import ClusterError
from cluster.ids import DocumentId

LOOK_S: Final = 0.4
ANSWER_S: Final = 1.0
"""The timeout for one query. A slower node is ignored."""


class LeaderTracker:
    """A poller that records leadership changes in the shard of the document under test.

    found: every observed change, in order.
    leader: the most recently observed leader.
    """

    def __init__(self, tested: TestedCluster, document: DocumentId, findings: Findings) -> None:
        self._tested = tested
        self._document = {"space": document.space, "key": document.key}
        self._findings = findings
        self.found: list[LeaderChange] = []
        self.leader = ""

    async def follow(self) -> None:
        """Poll until the task is cancelled."""
        while True:
            await self.look()
            await asyncio.sleep(LOOK_S)

    async def look(self) -> None:
        """Query all nodes and accept the response with the highest term."""
        term, node = max(await asyncio.gather(*map(self._ask, self._tested.answering)), default=(0, ""))
        if not self.found or node != self.found[-1].node:
            self.found.append(LeaderChange(node=node, term=term, began_s=self._findings.now_s))
        self.leader = node or self.leader

    async def _ask(self, node: str) -> tuple[int, str]:
        """Return the term and the leader that a node reports."""
        try:
            answer = await self._tested.ask(node, "Where", document=self._document, timeout_s=ANSWER_S)
        except ClusterError:
            return 0, ""
        return answer.shard.term, answer.shard.leader
