"""A secure simulated node with a club, and with the documents for which that club decides."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from types import ModuleType

from chaos.privacy.narrowing.design import Design
from chaos.privacy.narrowing.formulas import Person
from chaos.privacy.revocation.world import OWNER
from chaos.privacy.world import make_secure
from cluster.documents.deploy.bundle import from_source
from cluster.simulate import Simulation, simulate


class World:
    """The documents of one trial, and the model of what is deployed and true.

    design, people: the model. A failure changes it only as far as an author or an owner intends the change.
    received: what viewers have got while a failure was under way.
    on_restart: functions that close the streams of clients.
    """

    def __init__(self, code: ModuleType, design: Design, people: Sequence[Person], seed: int) -> None:
        self.code = code
        self.design = design
        self.people = list(people)
        self.subjects: list[Simulation] = []
        self.received: list[tuple[str, bytes]] = []
        self.on_restart: list[Callable[[], None]] = []

        self.club = simulate(code.Club, by=OWNER, seed=seed)
        self.club.node.on_print = None
        make_secure(self.club)
        self.appoint()

    def appoint(self) -> None:
        """Tell the club who its members are, and whom it bans."""
        self.club.visitor(OWNER).send("appoint", self.appointments)

    @property
    def appointments(self) -> dict[str, list[str]]:
        """The parameters of the club's message `appoint`."""
        return {
            "members": [person.name for person in self.people if person.is_member],
            "banned": [person.name for person in self.people if person.is_banned],
        }

    def add_subject(self) -> Simulation:
        """Create another document of the generated class."""
        players = [person.name for person in self.people]
        listed = [person.name for person in self.people if person.is_listed]
        key = f"subject{len(self.subjects)}"
        self.subjects.append(self.club.beside(self.code.Subject, by=OWNER, key=key, listed=listed, players=players))
        return self.subjects[-1]

    def restart(self) -> None:
        """Restart the node, so that no document is in memory."""
        for close in self.on_restart:
            close()
        self.club.restart()

    def deploy(self, space: str, source: str, cls: str) -> None:
        """Deploy one class, without using any of its documents."""
        self.club.node.deploy(space, replace(from_source(source, name="subject"), entry=f"subject:{cls}").encode())
