"""Checks secret rotation after a node is stolen: the new secrets eventually reach every member, and never the attacker."""

from __future__ import annotations

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import NodeId


class SecretRotationChecker(Checker):
    """A checker that verifies that rotated cluster secrets reach every member, but never a node whose machine was stolen.

    It applies to the `stolen-node` scenario.
    """

    def check_join(self, stolen: NodeId, name: NodeId, node: NodeId, secrets: str) -> None:
        """Check a join that `node` accepted under `name` from the attacker who holds the credentials of `stolen`.

        The node may not know of the theft yet. In that case it must not return secrets or admit a new member.
        """
        if secrets or name != stolen:
            raise Violation(
                "trust",
                f"{node} {'gave its secrets to' if secrets else 'admitted'} an attacker "
                f"with the stolen credentials of {stolen}",
            )

    def finished(self) -> None:
        members = [node for node in self.world.running() if node.membership is not None and node.membership.secrets is not None]
        for node in members:
            assert node.membership is not None
            assert node.membership.secrets is not None
            wanted = node.core.metadata.current.access.secrets
            if node.membership.secrets.number != wanted.number:
                raise Violation(
                    "trust",
                    f"{node.name} has version {node.membership.secrets.number} of the cluster "
                    f"secrets instead of version {wanted.number}",
                )
