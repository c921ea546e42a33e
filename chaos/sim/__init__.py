"""The simulator: a whole cluster in one thread, with simulated time, network, disks, clocks and processes.

The pump and everything below it are the real code, and so are both halves of the session protocol. Races of threads,
RocksDB, gRPC and the kernel's TCP are not simulated; `chaos.live` tests those with real processes.

One run:
    scenario.py             draws everything that a seed decides: limits, operations, faults
    run.py                  the phases of a run and its verdict
    world.py                simulated time, the heap of events, and the parts of a run
    observer.py             the events that these parts hear of
    quiescence.py           the last phase before the audit: every replica must fall asleep

The simulated cluster:
    node.py                 a node: the real pump on a simulated disk and simulated clocks
    slow_loader.py          its analysis of code, which takes time
    disk.py                 its disk, which can lose, damage and refuse data
    store.py                the object store of its archive, which fails, too
    network.py              connections between nodes
    clients.py              client sessions and unary calls
    cashiers.py             functions that answer documents, with the real code of workers
    gateway.py              their streams, with the real session of the gateway
    membership.py           joining and leaving, with the real coroutines
    gossip.py               gossip, with the real core
    secrets.py              secrets, and what a node proves with them
    event_loop.py           an event loop on simulated time for these coroutines
    randomness.py           the random streams of a seed
    guard.py                forbids real clocks, sockets, threads and global randomness during a run

Faults:
    faults.py               all kinds of faults, as data
    fault_plan.py           draws the faults of a seed
    injector.py             begins and ends them
    buggify.py              makes nodes do ordinary things early, late or in small pieces
    bounds.py               makes constants tiny that only thousands of shards or documents would reach
    divergence.py           documents that are made to differ between replicas
    faulty_leader.py        a leader that stays faulty after everything else is healed
    filled_disks.py         a leader that dies while all disks are full
    gateway_partition.py    a gateway and a leader that stay cut off from each other
    gathering.py            clients that are all at one gateway, and spread again
    power_cuts.py           a node without peers that loses its power
    connection_flood.py     strangers who take all files that a node may open
    counted_work.py         what nodes do for users who may cost them little
    overload.py             a crowd that asks a leader for more than it can do

Clients and operators:
    workload.py             draws what clients do
    crowds.py               thousands of viewers of one document
    greed.py                a crowd or a greedy user whose messages take long
    following.py            a client that follows all documents of a space
    watchers.py             clients that watch pages of them
    remains.py              documents in WebAssembly
    random_documents.py     document classes drawn from the seed
    authored.py             the chaos test of an author's document
    operator.py             moves replicas and transfers leadership
    space_settings.py       changes the limits of a space
    payments.py             pays for a space until its balance is used up
    operator_edits.py       repairs and forks documents
    erasures.py             erases documents, or their past
    uploading.py            clients with large files
    orders.py               what these two order, with the answers that they expect
    thaws.py                thaws documents that are frozen
    splits.py               splits shards
    placement.py            events for the placement controller
    late_deployment.py      deploys new code during the run
    rollouts.py             gives new code to some documents, then to all, and rolls it back
    older_code.py           begins with code of release 0.2, and raises the log's semantics
    old_code.py             deploys until a timeline has forgotten code that documents need
    access_changes.py       revokes tokens, and replaces the keys of an issuer
    impatience.py           ends watches while their gateway looks for the next leader
    late_items.py           brings what documents send each other again, late
    late_repeats.py         repeats calls whose idempotency keys are forgotten
    days.py                 stories of machines that join, leave and die

The end of a cluster with an archive:
    restoring.py            a new cluster begins with the archive of a lost one
    bare_admin.py           runs `moot shards recover` against such a node, or those of a test
    lone_node.py            a node that runs alone, without faults

Losses that only an operator can repair:
    disasters/              runs with their own workload and checkers

Two worlds that a viewer must not tell apart:
    privacy/                scripted episodes that run twice with other secrets

Many runs:
    batch.py                runs many seeds
    days_batch.py           runs each story of `days.py` with many seeds
    shrink.py               makes a failing scenario small
    coverage.py             counts the rare events that a run has met
    raft_coverage.py        counts the rare paths of Raft that a run has taken
    report.py               formats results
"""
