"""Checkers: what must hold in every simulated run.

checker.py              the bases of checkers
violation.py            the exception for a broken promise
history.py              what clients asked and how they were answered

Raft and apply:
    consensus.py        Raft's safety properties, for all replicas and their disks
    configurations.py   who votes in each shard, and whether successive configurations overlap
    elections.py        room for elections is given back
    busy_loops.py       a node without work waits
    commands.py         each committed command runs once, and it is the same everywhere
    archive.py          what is shipped, and what is kept until then
    shelving.py         what leaves the disks is in the archive
    replicas.py         equal positions have equal records
    erasures.py         nothing of what was erased is left
    files.py            large files that documents name
    old_history.py      what is left when old commands are deleted
    kept.py             history and code outlive moves, splits and nodes

What clients see:
    answers.py          acknowledgements, reads and their order
    positions.py        a position has one meaning, also after replicas have diverged
    ledgers.py          the content of ledgers
    linearizability.py  searches for one order of all calls that explains all answers
    listings.py         listings of documents
    watches.py          views and patches
    orphans.py          leaders do not keep watches that have ended
    own_writes.py       a viewer's own changes, and the answers to them
    full_disks.py       writes are refused while no disk has room, and reads are not
    presence.py         cursors and events
    hanging.py          clients that wait at a gateway that hangs
    connections.py      what documents are told about their viewers
    secrets.py          what a viewer must never be sent
    noninterference.py  hidden values change nothing that a viewer receives
    alarms.py           alarms and asks
    flows.py            functions of documents that wait
    kiosks.py           questions that functions answer
    links.py            what documents have of others
    sends.py            what documents send each other
    tallies.py          what clients add to tallies
    balances.py         what spaces are charged for
    aggregates.py       what is counted over all documents
    live_pages.py       pages of these that clients watch
    newcomers.py        new clients can write
    trust.py            who gets new secrets
    upgrades.py         documents whose code is upgraded during the run
    newest_code.py      new code is seen at once after a deployment
    access.py           who was sent away stays away
    leaderships.py      no shard is given to a node whose clock is wrong
    known_clocks.py     nodes know whose clock is wrong, and it does not set the time
    traces.py           steps of traced commands
    copies.py           nodes tell how many copies there are
    fresh_instances.py  calls of modules in WebAssembly
    compiled_code.py    documents get new code only when a majority has compiled it
    availability.py     how long no write was acknowledged
    disasters/          the promises that hold while an operator repairs a disaster
"""
