"""Erases documents that held a secret, or only their history, during faults.

A secret number is added to each document and subtracted again, so that it remains only in the history and the stored responses.
The document is then erased, and `chaos.checkers.erasures` searches for the number everywhere.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from chaos.checkers.observer import Observer
from chaos.plans.faults import SAFETY_MS
from chaos.sim.operator_client import OperatorClient
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import Principal

if TYPE_CHECKING:
    from chaos.sim.world import World

DOCUMENTS = 3
SECRETS = (10**15, 9 * 10**15)
"""The range of secrets. They are long enough not to occur elsewhere by chance."""
PAUSE_MS = (0.0, SAFETY_MS / 4)


class Erasures(Observer):
    """A simulated operator that writes secrets to a few documents and then erases them, if the scenario enables it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.erasures
        self._source = world.streams.named("erasures")
        self._orders = OperatorClient(world, self._source, str(Principal("eraser", "sim")), "erasures")
        self._waiting = 0

    def begin(self) -> None:
        for number in range(DOCUMENTS):
            self._later(partial(self._create, f"told{number}"))

    def unfinished(self) -> list[str]:
        """Documents that are not erased yet."""
        return ["an erasure is pending"] if self._waiting or self._orders.open else []

    def _later(self, step: partial[None]) -> None:
        def begin() -> None:
            self._waiting -= 1
            step()

        self._waiting += 1
        self.world.pause_task(self._source.uniform(*PAUSE_MS), begin)

    def _create(self, key: str) -> None:
        self._orders.ask(Kind.CREATE, key, "", {}, (1, 1), partial(self._tell, key))

    def _tell(self, key: str, reply: Reply) -> None:
        secret = self._source.randrange(*SECRETS)
        remember, forget = {"amount": secret}, {"amount": -secret}
        erase = partial(self._later, partial(self._erase, key, secret))
        self._orders.ask(
            Kind.SEND,
            key,
            "add",
            remember,
            (1, 2),
            lambda reply: self._orders.ask(Kind.SEND, key, "add", forget, (1, 3), lambda reply: erase(), b"0"),
            b"%d" % secret,
        )

    def _erase(self, key: str, secret: int) -> None:
        history = self._source.random() < 0.5

        def erased(reply: Reply) -> None:
            self.world.marks["erasures"] += 1
            self.world.erased.secrets[key] = b"%d" % secret
            if history:
                self._orders.ask(Kind.SEND, key, "add", {"amount": 1}, (1, 5), lambda reply: None, b"1")
            elif self._source.random() < 0.5:
                self._orders.ask(Kind.CREATE, key, "", {}, (2, 1), lambda reply: None)

        order = {"reason": "somebody asked for it", "history": history}
        self.world.erased.ordered(key, b"%d" % secret, (1, 4))
        self._orders.ask(Kind.ERASE, key, "", order, (1, 4), erased)
