"""Mutation tests of the simulator. Each mutant patches one bug into the real code, and the simulator must detect it.

mutant.py             the definition of a mutant, and the patching mechanism
seed_filters.py       filters for the seeds that can expose a mutant
expected_checkers.py  the checkers that are expected to detect each layer's mutants
runner.py             runs seeds against a mutant until a checker detects it
results.py            saves results to a file and prints them as a table

The mutants, by layer:
elections.py          votes, terms and leader step-down
consensus.py          appending, acknowledging and committing; the order of writes, fsyncs and sends
membership.py         configuration changes, replica moves and leadership transfers
placement.py          replica placement, and the detection of dead nodes
trust.py              rotation of cluster secrets
routers.py            attaching and forgetting routers
splits.py             shard splits
overlaps.py           mechanisms that a fault or another mechanism interrupts at one step
leases.py             lease-based reads
quiescence.py         quiesced Raft groups
archive.py            shipping to the archive, and retaining logs for it
shelving.py           offloading and loading cold documents
files.py              large files
storage.py            corruption, read errors and write ordering
documents.py          apply, replay, checkpoints, sessions and visibility
divergence.py         detection and repair of diverged replicas
snapshots.py          compaction, history truncation, snapshot transfer and installation
history_transfer.py   transfer of history and code to new replicas and nodes
custody.py            the rule for destroying replica data
reads.py              reads, watches and routing
privacy.py            information leaks that chaos/privacy/ detects without the simulator
revocation.py         access that is decided on a stale link, in the revocation cells of chaos/privacy/
leaks.py              information leaks to viewers, detected in seeds with two worlds
presence.py           presence values and events
connections.py        connect and disconnect notifications
upgrades.py           document code upgrades
operator_actions.py   repairs, forks, thaws and erasures by an operator
alarms.py             alarms, asks and clocks
workers.py            workers that answer asks
links.py              links between documents
sends.py              messages between documents
flows.py              flows (durable workflows)
instances.py          reuse of WebAssembly instances
tallies.py            increments of tallies
aggregates.py         aggregates
live_queries.py       live queries on aggregates and indexes
balances.py           usage accounting and balances
overload.py           fair scheduling and load shedding
scheduling.py         the scheduler for author code, in cells of chaos/runaways/
settings.py           settings of spaces
clients.py            the client side of the session protocol
authentication.py     authentication
tracing.py            request tracing
endings.py            documents that expire or delete themselves
transfers.py          exports and imports of spaces
diagnoses.py          the claims and remedies of `moot status`, in scripted disasters
disasters.py          isolations, aborts and recoveries, in scripted disasters
restores.py           restores, audits and retention, in scripted disasters

Each mutant reproduces a bug from another system, a known Raft pitfall, or a former bug in Moot. README.md in this package gives
their origins, and lists the bugs that cannot be expressed as mutants.
"""

from __future__ import annotations

from chaos.mutants import (
    aggregates,
    alarms,
    archive,
    authentication,
    balances,
    clients,
    connections,
    consensus,
    custody,
    diagnoses,
    disasters,
    divergence,
    documents,
    elections,
    endings,
    files,
    flows,
    history_transfer,
    leaks,
    leases,
    links,
    live_queries,
    membership,
    operator_actions,
    overlaps,
    overload,
    placement,
    presence,
    privacy,
    quiescence,
    reads,
    restores,
    revocation,
    routers,
    scheduling,
    sends,
    settings,
    shelving,
    snapshots,
    splits,
    storage,
    tallies,
    tracing,
    transfers,
    trust,
    upgrades,
    workers,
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
    *membership.MUTANTS,
    *placement.MUTANTS,
    *trust.MUTANTS,
    *routers.MUTANTS,
    *splits.MUTANTS,
    *overlaps.MUTANTS,
    *leases.MUTANTS,
    *quiescence.MUTANTS,
    *archive.MUTANTS,
    *shelving.MUTANTS,
    *files.MUTANTS,
    *storage.MUTANTS,
    *documents.MUTANTS,
    *divergence.MUTANTS,
    *snapshots.MUTANTS,
    *history_transfer.MUTANTS,
    *custody.MUTANTS,
    *reads.MUTANTS,
    *privacy.MUTANTS,
    *revocation.MUTANTS,
    *leaks.MUTANTS,
    *presence.MUTANTS,
    *connections.MUTANTS,
    *upgrades.MUTANTS,
    *operator_actions.MUTANTS,
    *alarms.MUTANTS,
    *workers.MUTANTS,
    *links.MUTANTS,
    *sends.MUTANTS,
    *flows.MUTANTS,
    *_of_instances(),
    *tallies.MUTANTS,
    *aggregates.MUTANTS,
    *live_queries.MUTANTS,
    *balances.MUTANTS,
    *overload.MUTANTS,
    *scheduling.MUTANTS,
    *settings.MUTANTS,
    *clients.MUTANTS,
    *authentication.MUTANTS,
    *tracing.MUTANTS,
    *endings.MUTANTS,
    *transfers.MUTANTS,
    *diagnoses.MUTANTS,
    *disasters.MUTANTS,
    *restores.MUTANTS,
)
