"""Mutation tests of the simulator: bugs are planted in the real code, one at a time, and the simulator must find each of them.

mutant.py          a planted bug, and the patch that plants it
reach.py           the seeds in which a bug can show
meant.py           the checkers that are meant to find it
hunt.py            runs seeds with a bug planted until a checker reports it
results.py         keeps results in a file, and prints them as a table

The bugs, by layer:
elections.py       votes, terms, and when a leader steps down
consensus.py       appending, acknowledging and committing; the order of writing, syncing and sending
membership.py      configurations, moves and leadership transfers
placement.py       where replicas are placed
trust.py           who gets new secrets
splits.py          splitting shards
leases.py          reads answered under a lease
sleeping.py        quiescent groups
archive.py         shipping to the archive, and keeping logs for it
shelving.py        leaving documents to the archive, and bringing them back
files.py           keeping large files
storage.py         damage, read errors, and what is written when
documents.py       apply, replay, records, sessions and visibility
healing.py         finding and healing replicas that differ
snapshots.py       compaction, old history, snapshot transfer and installation
keeping.py         history and code for the replicas and nodes that take over
telling.py         reads, watches and routing
privacy.py         leaks that the generated classes of chaos/privacy/ find without the simulator
leaks.py           hidden values that reach viewers, in the seeds with two worlds
passing.py         presence values and events
connections.py     telling documents who watches them
upgrades.py        new versions of a document's code
by_hand.py         repairs, forks, thaws and erasures by an operator
waiting.py         alarms, asks and clocks
working.py         functions that answer asks
links.py           what documents have of others
sends.py           what documents send each other
flows.py           functions of documents that wait
instances.py       what is kept of modules in WebAssembly
adding.py          what clients add to tallies
aggregates.py      what is counted over all documents
following.py       pages of them that clients watch
balances.py        what spaces pay for
overload.py        whose commands come next, and what is refused
settings.py        what owners set for their spaces
clients.py         the client's half of the session protocol
letting_in.py      who is let in
tracing.py         steps of traced commands
disasters.py       isolations, aborts and recoveries, in scripted disasters
restores.py        restores, audits and retention, in scripted disasters

Each bug was found in some other system, or is a known trap of Raft, or once was a bug of Moot. README.md beside this file says
which is which, and which bugs cannot be planted.
"""

from __future__ import annotations

from chaos.mutants import (
    adding,
    aggregates,
    archive,
    balances,
    by_hand,
    clients,
    connections,
    consensus,
    disasters,
    documents,
    elections,
    files,
    flows,
    following,
    healing,
    keeping,
    leaks,
    leases,
    letting_in,
    links,
    membership,
    overload,
    passing,
    placement,
    privacy,
    restores,
    sends,
    settings,
    shelving,
    sleeping,
    snapshots,
    splits,
    storage,
    telling,
    tracing,
    trust,
    upgrades,
    waiting,
    working,
)
from chaos.mutants.mutant import Mutant
from chaos.sim import remains


def _of_instances() -> list[Mutant]:
    """The engine of WebAssembly is an extra of the package."""
    if not remains.can_run():
        return []
    from chaos.mutants import instances

    return instances.MUTANTS


CATALOGUE: tuple[Mutant, ...] = (
    *elections.MUTANTS,
    *consensus.MUTANTS,
    *membership.MUTANTS,
    *placement.MUTANTS,
    *trust.MUTANTS,
    *splits.MUTANTS,
    *leases.MUTANTS,
    *sleeping.MUTANTS,
    *archive.MUTANTS,
    *shelving.MUTANTS,
    *files.MUTANTS,
    *storage.MUTANTS,
    *documents.MUTANTS,
    *healing.MUTANTS,
    *snapshots.MUTANTS,
    *keeping.MUTANTS,
    *telling.MUTANTS,
    *privacy.MUTANTS,
    *leaks.MUTANTS,
    *passing.MUTANTS,
    *connections.MUTANTS,
    *upgrades.MUTANTS,
    *by_hand.MUTANTS,
    *waiting.MUTANTS,
    *working.MUTANTS,
    *links.MUTANTS,
    *sends.MUTANTS,
    *flows.MUTANTS,
    *_of_instances(),
    *adding.MUTANTS,
    *aggregates.MUTANTS,
    *following.MUTANTS,
    *balances.MUTANTS,
    *overload.MUTANTS,
    *settings.MUTANTS,
    *clients.MUTANTS,
    *letting_in.MUTANTS,
    *tracing.MUTANTS,
    *disasters.MUTANTS,
    *restores.MUTANTS,
)
