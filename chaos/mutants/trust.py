"""Mutants in the rotation of cluster secrets after a node is compromised, or while a node is down."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import STOLEN_NODES
from cluster.foundation.access import Access
from cluster.foundation.security.certificates import CertificateIdentity

MUTANTS, mutant = collector()


@mutant("a node that requests new secrets is not checked against the list of stolen nodes", STOLEN_NODES)
def secrets_for_a_stolen_node(patch: Patch) -> None:
    patch.set(Access, "check_trusted", lambda access, node: None)


@mutant("only certificates of the newest authority count, so a node that was offline is locked out", STOLEN_NODES)
def away_node_locked_out(patch: Patch) -> None:
    patch.set(CertificateIdentity, "counts", lambda proof, registered: proof.current and registered in (b"", proof.key))
