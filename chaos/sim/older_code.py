"""Simulates a cluster that was upgraded from release 0.2 and gets its first bundle in the newest format under load.

After that deployment, leaders start to write the newest log semantics, at a different time in each shard. Documents then retain
more sessions.
"""

from __future__ import annotations

import base64
from functools import cache
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.observer import Observer
from cluster.documents.deploy.bundle import Bundle, decode
from cluster.foundation.session.operations import Kind, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

FORMAT = 2
SPACE = "newest"


@cache
def as_of_0_2(bundle: bytes) -> bytes:
    """The bundle as release 0.2 would have deployed it, when the package could only be imported as `cluster`."""
    new = decode(bundle)
    files = tuple((path, content.replace(b"from moot", b"from cluster")) for path, content in new.files)
    return Bundle(new.entry, files, FORMAT).encode()


class OlderCode(Observer):
    """A simulated operator that deploys a bundle in the newest format to a cluster whose bundles all date from release 0.2.

    newest: the bundle to deploy, if the scenario has such a deployment.
    """

    def __init__(self, world: World, newest: bytes) -> None:
        super().__init__(world)
        self._newest = newest
        self._waits = False

    def begin(self) -> None:
        if self.world.scenario.newest_code_ms is not None:
            self.world.after(self.world.scenario.newest_code_ms, "call", self._deploy)

    def unfinished(self) -> list[str]:
        """Deployments that are not acknowledged yet."""
        return ["the first code of the newest format is not deployed yet"] if self._waits else []

    def _deploy(self) -> None:
        self._waits = True
        payload = {"space": SPACE, "bundle": base64.b64encode(self._newest).decode()}
        self.world.operate("deploy", Kind.SEND, msgspec.json.encode(payload), self._answered)

    def _answered(self, reply: Reply) -> None:
        assert reply.failure is None, reply.failure
        self._waits = False
        self.world.marks["semantics_raised"] += 1
