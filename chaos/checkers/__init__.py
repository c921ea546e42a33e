"""Checkers for the invariants that must hold in every simulated run.

observer.py                  the events that checkers and the other components of a run receive
checker.py                   base classes of checkers
violation.py                 the exception for a violated invariant
history.py                   the history of client calls and their responses
busy.py                      access to documents whose commands may be paused

Raft and apply:
    consensus.py             Raft's safety properties, for all replicas and their disks
    configurations.py        the voters of each shard; quorums of successive configurations overlap
    elections.py             quiescent groups release their election slots
    heartbeat_rates.py       nodes that depend on each other exchange every heartbeat round
    busy_loops.py            an idle node does not spin
    polling.py               a waiting node does not poll
    completion.py            transfers and splits finish, and leave no data behind
    commands.py              each committed command runs once, and is the same on all replicas
    archive.py               the archive holds the committed log, and nodes retain entries until it does
    log_bytes.py             the logs of a node stay within their budget in bytes
    log_retention.py         every replica retains its log until it is too large or too old
    repeated_work.py         a checkpoint bounds the steps that a restart repeats
    readiness.py             a ready node has replayed its log, and stays ready under load
    offloading.py            offloaded documents are in the archive, and get no commands
    replicas.py              replicas have identical checkpoints at the same position
    erasures.py              erased data leaves no trace
    claims.py                only invited users join, and a token takes effect exactly once
    restored_roles.py        a restore revives no expired role, and forgets the accepted claims
    guests.py                guests are admitted only where allowed, and adopted exactly once
    scopes.py                the rows of a scoped index reach only its current agents
    webhooks.py              verified deliveries run once, and others never
    purges.py                purged documents leave no row, and their positions never repeat
    failed_commands.py       a failed alarm is listed until it is resolved or withdrawn, and is repeated once
    local_time.py            cron alarms fire once per scheduled time when the clocks change
    endings.py               no document expires early
    files.py                 durability and garbage collection of large files
    suspension.py            no handler of an earlier format runs after an upgrade is finished
    renames.py               renamed fields keep their values through deployments and rollbacks
    transfers.py             exports and imports keep every document and alarm exactly once
    equal_histories.py       replicas that report a complete history have the same rows
    old_history.py           a truncated history stays consistent
    failure_domains.py       no shard needlessly depends on one host, zone or region
    shard_growth.py          a growing cluster gets one data shard per node
    shard_maps.py            every replica owns the keys that the shard map gives it
    deletions.py             every deletion leaves `replication_factor` copies on other disks
    authorized_deletions.py  the deletions that may leave fewer
    disk_contents.py         the commands and large files that a disk holds
    survivors.py             the loss of one node destroys no history
    kept.py                  history and code survive moves, splits and node removals

What clients see:
    answers.py               acknowledgements, reads and their order
    positions.py             a position identifies one state, even after replicas have diverged
    ledgers.py               ledgers contain each acknowledged write once, in order
    linearizability.py       the search for a linearization of a history
    listings.py              listings of documents
    watches.py               views and patches
    routers.py               members serve running routers, and forget the others
    open_watches.py          gateways end the watches that a returning client does not reopen
    orphans.py               leaders release watches that have ended
    paths.py                 nodes give up links that lose data, and no others
    own_writes.py            read-your-writes for watches
    full_disks.py            writes are rejected while all disks are full, but reads are not
    presence.py              cursors and events
    gateway_failover.py      clients fail over from an unresponsive gateway
    connections.py           connect and disconnect notifications to documents
    secrets.py               viewers never receive another user's private data
    noninterference.py       hidden values do not affect the bytes that a viewer receives
    alarms.py                alarms and asks
    flows.py                 flows (durable workflows)
    kiosks.py                asks that worker functions answer
    links.py                 linked copies of other documents' exports
    verdicts.py              tickets admit only the agents of their organization, within the bound on revocation
    sends.py                 messages between documents
    tallies.py               increments of tallies
    balances.py              the steps that spaces are charged
    aggregates.py            aggregates and indexes over a space
    indexes.py               the stored index of each replica equals one rebuilt from its checkpoints
    live_pages.py            watches of aggregates and index pages
    newcomers.py             new clients can write
    trust.py                 rotated secrets reach all members, but not a stolen node
    upgrades.py              documents whose code is upgraded during the run
    newest_code.py           reads after a deployment use the new code
    access.py                token revocations and issuer keys persist
    leader_distances.py      leaders move to their clients, and stay there
    leaderships.py           leadership is not transferred to a node whose clock is wrong
    clock_offsets.py         nodes detect a wrong clock, and it does not advance document time
    traces.py                spans of traced commands
    copies.py                nodes do not overstate the number of replicas
    fresh_instances.py       WebAssembly calls behave as in a fresh instance
    compiled_code.py         documents get new code only when a majority has compiled it
    availability.py          measures write availability
    disasters/               the invariants that hold while an operator repairs a disaster
"""
