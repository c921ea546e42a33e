"""An operator that repairs and forks documents during faults. Each change is acknowledged before the next is sent.

No client writes to these documents, so every response is predictable. The next message sees the result of a repair, positions
are consecutive, and no request runs twice however often it is retried. A request whose precondition fails is rejected and
changes nothing. A restore starts the next epoch, and a patch does not. The retry of a message that a restore has undone
receives its original response.

The operator also forks a document with a pending alarm, and documents with messages in flight. In a fork, the alarm must not
fire, no message is resent, and no flow continues. The general checkers compare replicas, checkpoints and views.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.busy import peek_idle
from chaos.checkers.observer import Observer
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.operator_client import AGAIN_MS, OperatorClient
from cluster.documents.runtime import RESTORE_CHANNEL
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import Principal
from cluster.shard.model.document import LiveDocument

if TYPE_CHECKING:
    from chaos.sim.world import World

SPACE, KEY, FORK = "counter", "mended", "forked"
CLOCK, WOUND, SILENT = "clock", "wound", "silent"
COPIED = "copied"
COPIES = {"purse": "p0", "errand": "f0"}
"""By space: the document to fork while one of its messages is in flight."""
RINGS_MS = (100, 1_500)
AMISS = 0.3
"""Share of repairs that are preceded by one with a stale position."""
STEPS = 14
FORKED_AT = 9
RESTORED_AT = (5, 11)
PAUSE_MS = (5.0, 250.0)
_WHO = str(Principal("mender", "sim"))


class OperatorEdits(Observer):
    """A simulated operator that repairs documents and forks (copies) them, if the scenario enables it.

    It makes `STEPS` such changes, one after another.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.operator_edits
        self._source = world.streams.named("by hand")
        self._waiting = 0
        self._steps = 0
        self._total = 0
        self._code = ""
        self._word = ""
        self._add: Callable[..., None]
        """Sends the last message again, with the same idempotency key."""
        self._orders = OperatorClient(world, self._source, _WHO, "by hand")
        self._at, self._ask = self._orders.at, self._orders.ask

    def begin(self) -> None:
        self._code = self.world.nodes[self.world.names[0]].core.metadata.code_for(SPACE, KEY).hex()
        self._waiting += 1
        self.world.after(self._source.uniform(5.0, 100.0), "call", self._create)
        self._waiting += 1
        self.world.after(self._source.uniform(5.0, SAFETY_MS / 2), "call", self._wind_up)
        used = {work.space for work in self.world.scenario.work}
        for space in COPIES:
            if space in used:
                self.world.after(self._source.uniform(100.0, SAFETY_MS / 2), "call", self._copy_sender, space)

    def unfinished(self) -> list[str]:
        """Changes that are not made yet."""
        return [f"{KEY} has {STEPS - self._steps} changes left"] if self._waiting or self._orders.open else []

    def _create(self) -> None:
        self._waiting -= 1
        self._ask(Kind.CREATE, KEY, "", {}, (1, 1), self._look_on)

    def _look_on(self, reply: Reply) -> None:
        client = self._source.randrange(len(self.world.clients))
        self.world.clients[client].perform(ScheduledOperation(self.world.now_ms, client, Kind.WATCH, SPACE, KEY))
        self._pause(reply)

    def _pause(self, reply: Reply) -> None:
        self._waiting += 1
        self.world.pause_task(self._source.uniform(*PAUSE_MS), self._next)

    def _next(self) -> None:
        self._waiting -= 1
        self._steps += 1
        if self._steps > STEPS:
            return
        epoch, index = self._at[KEY]
        if self._steps == FORKED_AT:
            order: dict[str, Any] = {
                "source": f"{SPACE}/{KEY}",
                "position": (epoch, index),
                "seen_by": "",
                "code": self._code,
                "state": msgspec.msgpack.encode({"total": self._total, "value": self._word}),
            }
            self._ask(Kind.FORK, FORK, "", order, (1, index + 1), lambda reply: self._forked(order, reply))
        elif self._steps in RESTORED_AT:
            self._restore()
        elif self._steps % 2:
            self._total = self._steps * 1000
            self._word = f"by hand {self._steps}"
            fields = (("/total", self._total), ("/value", self._word))
            patch = [{"op": "replace", "path": path, "value": value} for path, value in fields]
            order = {"patch": patch, "reason": "a fault", "expect": [epoch, index], "thaw": False}

            def repair(reply: Reply) -> None:
                self._ask(Kind.REPAIR, KEY, "", order, (epoch, index + 1), self._repaired)

            if self._source.random() < AMISS:
                amiss = {**order, "expect": [epoch, index - 1]}
                self._ask(Kind.REPAIR, KEY, "", amiss, (epoch, index), repair, refusal="POSITION_MOVED")
            else:
                repair(Reply(0))
        else:
            self._total += 1
            place, total, identity = (epoch, index + 1), str(self._total).encode(), self._source.randbytes(16)
            self._add = partial(self._ask, Kind.SEND, KEY, "add", {"amount": 1}, place, answer=total, identity=identity)
            self._add(self._pause)

    def _restore(self) -> None:
        """Take back the last message, and then retry that message."""
        epoch, index = self._at[KEY]
        self._total -= 1
        state = {"code": self._code, "encoded": msgspec.msgpack.encode({"total": self._total, "value": self._word}), "kept": []}
        order = {"patch": [], "reason": "a fault", "expect": [epoch, index], "state": state}

        def restored(reply: Reply) -> None:
            self.world.marks["states_restored"] += 1
            self._add(self._repaired, is_repeat=True)

        self._ask(Kind.REPAIR, KEY, RESTORE_CHANNEL, order, (epoch + 1, index + 1), restored)

    def _repaired(self, reply: Reply) -> None:
        self.world.marks["repairs"] += 1
        self._pause(reply)

    def _forked(self, order: dict[str, Any], reply: Reply) -> None:
        self.world.marks["forks"] += 1
        self._ask(Kind.FORK, FORK, "", order, self._at[FORK], self._use_fork, refusal="DOCUMENT_EXISTS")

    def _use_fork(self, reply: Reply) -> None:
        epoch, index = self._at[FORK]
        found = str(self._total + 5).encode()
        self._ask(Kind.SEND, FORK, "add", {"amount": 5}, (epoch, index + 1), self._pause, found)

    # -- the fork of a document with an alarm ------------------------------------------------------------------------

    def _wind_up(self) -> None:
        self._waiting -= 1
        self._ask(Kind.CREATE, WOUND, "", {}, (1, 1), self._arm, space=CLOCK)

    def _arm(self, reply: Reply) -> None:
        self._ask(
            Kind.SEND, WOUND, "arm", {"number": 1, "after_ms": self._source.randint(*RINGS_MS)}, (1, 2), self._copy, space=CLOCK
        )

    def _copy(self, reply: Reply) -> None:
        """Fork the document before its alarm fires, if a replica has already applied the command that set it."""
        self._fork_if(CLOCK, WOUND, lambda live: live.index == 2, SILENT)

    def _copy_sender(self, space: str) -> None:
        """Fork a document while one of its messages is in flight."""
        found = self._fork_if(space, COPIES[space], lambda live: live.sends, COPIED)
        if not found and self.world.now_ms < self.world.safety_ms(SAFETY_MS):
            self.world.after(AGAIN_MS, "call", self._copy_sender, space)

    def _fork_if(self, space: str, key: str, fits: Callable[[LiveDocument], bool], fork: str) -> bool:
        """Fork a document if some replica's copy satisfies `fits`. Returns whether one did."""
        for node in self.world.running():
            replica = node.core.replicas.get(node.core.routing.shard_of(space, key))
            live = peek_idle(replica.cache, (space, key)) if replica is not None else None
            if live is not None and live.instance is not None and fits(live):
                order = {
                    "source": f"{space}/{key}",
                    "position": (live.epoch, live.index),
                    "seen_by": "",
                    "code": live.code_hash.hex(),
                    "state": live.instance.dump(),
                }
                self._ask(Kind.FORK, fork, "", order, (1, live.index + 1), lambda reply: None, space=space)
                return True
        return False
