"""Mutation tests of the simulator. Each mutant patches one bug into the real code, and fresh seeds must detect it.

mutant.py            the definition of a mutant, and the patching mechanism
reach.py             the scenarios in which a mutant is hunted
runner.py            runs seeds against a mutant until a checker detects it or the budget is spent
results.py           saves results to a file and prints them as a table

The layers on which durability and privacy depend have a mutant for each rule:
elections.py         votes, terms and leader step-down
consensus.py         appending, acknowledging and committing; the order of writes, fsyncs and sends
leases.py            lease-based reads
storage.py           corruption, read errors and write ordering
custody.py           the rule for destroying replica data
preemption.py        splits, snapshots and reads while a command is paused
privacy.py           information leaks that chaos/privacy/ detects without the simulator
revocation.py        access that is decided on a stale link, in the revocation cells of chaos/privacy/
narrowing.py         failures that widen access, in the trials of chaos/privacy/
leaks.py             information leaks to viewers, detected in seeds with two worlds

The others have about one for each checker:
replicas.py          membership, quiescence and splits
snapshots.py         compaction, snapshots and history
placement.py         replica placement, routers and cluster secrets
archive.py           the archive, cold documents and large files
documents.py         apply, replay, sessions, divergence and code upgrades
reads.py             reads, views and watches
clients.py           clients, gateways, authentication and load shedding
features.py          alarms, links, flows and the other features that documents use
instances.py         reuse of WebAssembly instances
operator_actions.py  repairs, erasures, imports, payments and settings
disasters.py         diagnoses, recoveries and restores
"""

from __future__ import annotations

from chaos.mutants import (
    archive,
    clients,
    consensus,
    custody,
    disasters,
    documents,
    elections,
    features,
    leaks,
    leases,
    narrowing,
    operator_actions,
    placement,
    preemption,
    privacy,
    reads,
    replicas,
    revocation,
    snapshots,
    storage,
)
from chaos.mutants.mutant import Mutant
from chaos.sim import wasm_residue


def _of_instances() -> list[Mutant]:
    """The engine of WebAssembly is an extra of the package."""
    if not wasm_residue.can_run():
        return []
    from chaos.mutants import instances

    return instances.MUTANTS


CATALOGUE: tuple[Mutant, ...] = (
    *elections.MUTANTS,
    *consensus.MUTANTS,
    *leases.MUTANTS,
    *storage.MUTANTS,
    *custody.MUTANTS,
    *preemption.MUTANTS,
    *privacy.MUTANTS,
    *revocation.MUTANTS,
    *narrowing.MUTANTS,
    *leaks.MUTANTS,
    *replicas.MUTANTS,
    *snapshots.MUTANTS,
    *placement.MUTANTS,
    *archive.MUTANTS,
    *documents.MUTANTS,
    *reads.MUTANTS,
    *clients.MUTANTS,
    *features.MUTANTS,
    *_of_instances(),
    *operator_actions.MUTANTS,
    *disasters.MUTANTS,
)
