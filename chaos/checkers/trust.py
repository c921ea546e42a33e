"""Secrets that replaced stolen ones never reach the thief, and everybody else has the newest in the end."""

from __future__ import annotations

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import NodeId


class Trust(Checker):
    """See the module. Only the story `stolen-node` has secrets."""

    def told(self, stolen: NodeId, name: NodeId, node: NodeId, secrets: str) -> None:
        """A node has let in whoever stole `stolen`, under this name. It may not know yet that he is a thief. But it can have no
        secrets for him then, and nobody new comes in through it.
        """
        if secrets or name != stolen:
            raise Violation("trust", f"{node} {'gives its secrets to' if secrets else 'lets in'} whoever stole {stolen}")

    def finished(self) -> None:
        members = [node for node in self.world.running() if node.membership is not None and node.membership.secrets is not None]
        for node in members:
            assert node.membership is not None
            assert node.membership.secrets is not None
            wanted = node.core.metadata.current.access.secrets
            if node.membership.secrets.number != wanted.number:
                raise Violation("trust", f"{node.name} has the secrets {node.membership.secrets.number}, not {wanted.number}")
