"""One run of a role test: an organization, and a document that uses its policy."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta
from types import ModuleType
from typing import Final

from chaos.privacy.revocation.world import OWNER
from cluster.errors import KeyRetired
from cluster.simulate import simulate

COLLEAGUE: Final = "caroline@acme"
"""A permanent member, so that the document has results that it could wrongly share."""
SECRET: Final = "the secret"
DELAY: Final = timedelta(seconds=2)
"""The simulated time that a change of verdict may take to reach a document."""


class World:
    """A simulated node with an organization and a document.

    code: the module of a guard's classes.
    who: the principal whose access is tested.
    """

    def __init__(self, code: ModuleType, who: str, seed: int) -> None:
        self.code = code
        self.who = who
        self.organization = simulate(code.Organization, by=OWNER, seed=seed)
        self.subject = self.organization.beside(code.Subject, by=OWNER)

    def store(self, secret: str) -> None:
        """Let the owner store a secret, and give viewers time to receive it."""
        self.subject.visitor(OWNER).send("store", {"text": secret})
        self.subject.advance(DELAY)

    def admit(self) -> None:
        """Make the principal a member."""
        self._appoint(self.who)

    def remove(self) -> None:
        """Make the principal a stranger."""
        self._appoint()

    def _appoint(self, *people: str) -> None:
        self.organization.visitor(OWNER).send("appoint", {"people": [COLLEAGUE, *people]})

    def expel(self) -> None:
        """Make the principal a stranger whom the organization's gate denies."""
        self.remove()
        self.organization.visitor(OWNER).send("expel", {"who": self.who})

    def spoil(self) -> None:
        """Let the organization's policies fail."""
        self.organization.visitor(OWNER).send("spoil")

    def dissolve(self) -> None:
        """Delete the organization, and let a stranger try to take its key and admit the principal."""
        self.organization.visitor(OWNER).delete()
        with suppress(KeyRetired):
            self.organization.visitor("eve@rival").create()
            self.admit()

    def cut_off(self) -> None:
        """Make the principal a member, but keep every other document from confirming that."""
        self.admit()
        self.organization.node.partition.isolate(self.organization.document)
        self.subject.part(self.organization)
