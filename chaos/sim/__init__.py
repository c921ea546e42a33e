"""The deterministic simulator: a whole cluster in one thread, with simulated time, network, disks, clocks and processes.

The node core and everything below it are production code, as are both sides of the session protocol. Thread races, RocksDB,
gRPC and the kernel's TCP stack are not simulated; `chaos.live` tests those with real processes.

One run:
    scenario.py             generates everything that a seed determines: limits, operations, faults
    run.py                  the phases of a run and its outcome
    world.py                simulated time, the event queue, and the components of a run
    warm_up.py              starts the cluster and deploys the code
    safety_phase.py         schedules the operations and faults, and heals the cluster afterwards
    convergence.py          waits until all work has finished
    quiescence.py           the last phase before the audit: every replica must quiesce

The simulated cluster:
    node.py                 a node: the real node core on a simulated disk and simulated clocks
    slow_loader.py          its compilation of code, which takes simulated time
    disk.py                 its disk, which can lose, corrupt and reject data
    store.py                the archive's object store, with injected faults
    network.py              connections between nodes
    connections.py          the counters, probes and redials that a node core gets from its transport
    bottleneck.py           the limited bandwidth of a link
    regions.py              spreads the nodes and clients of a scenario over regions
    clients.py              client sessions and unary calls
    payment_workers.py      worker processes that answer asks, using the real worker code
    devices.py              workers that serve one document, or never report a finished ask
    gateway.py              client streams, served by the real gateway session
    routers.py              stateless routers, which are killed and replaced
    membership.py           joining and leaving, using the real coroutines
    fleet.py                grows a large cluster, and runs the membership tasks of its nodes
    gossip.py               gossip, using the real protocol core
    secrets.py              cluster secrets and node authentication
    randomness.py           the random streams of a seed

Faults:
    fault_plan.py           generates the faults of a seed
    injector.py             starts and ends faults
    starvation.py           withholds one kind of message from a node
    buggify.py              makes nodes do routine work early, late or in small pieces
    pauses.py               pauses commands and loads, as a node does with slow ones
    bounds.py               shrinks limits that only thousands of shards or documents would otherwise reach
    divergence.py           documents whose replicas diverge on purpose
    faulty_leader.py        a leader that stays faulty after everything else is healed
    filled_disks.py         a leader that crashes while all disks are full
    gateway_partition.py    a lasting partition between a gateway and a leader
    broken_lanes.py         outages of single lanes between a leader and a gateway
    path_faults.py          forgotten connections, links that drop large packets, and harmless delays
    commit_latency.py       the latency of commits with unequal links and disks
    client_rebalancing.py   rebalancing of clients that are all connected to one gateway
    steering.py             redirection of pages to the leader of their room
    power_cuts.py           power failures on a single-node cluster
    connection_flood.py     unauthenticated clients that exhaust a node's file descriptors
    counted_work.py         bounds on the work that requests may cause
    overload.py             clients that overload a leader

Clients and operators:
    workload.py             generates client operations
    crowds.py               thousands of viewers of one document
    expensive_workload.py   expensive messages from many users, or from one greedy user
    feed_consumer.py        a client that consumes the feed of a space
    widening.py             deploys a wider aggregate and rolls it back, then changes that affect no aggregate
    watchers.py             clients that watch aggregates and index pages
    wasm_residue.py         WebAssembly documents
    random_documents.py     document classes generated from the seed
    authored/               the chaos test of an author's document or project
    authored_seeds.py       runs such a test with one seed
    authored_parts.py       names the faults and steps of its run, so that a subset can be replayed
    operator.py             moves replicas and transfers leadership
    space_settings.py       changes the limits of a space
    payments.py             prepays a space and exhausts its balance
    operator_edits.py       repairs and forks documents
    erasures.py             erases documents or their history
    purges.py               purges erased keys and deletes spaces
    failed_commands.py      lets alarms fail, and repeats or dismisses them
    local_time.py           takes cron alarms through daylight saving transitions
    endings.py              lets documents expire and delete themselves
    final_phase.py          what those phases share
    uploading.py            clients that upload large files
    claims.py               users who join a team with verified claims
    restored_roles.py       restores and forks of a document whose roles expire
    admin_calls.py          the admin methods that the operator's tools call
    guests.py               guests who play and are adopted
    scopes.py               a team that dismisses the agents who watch its scoped index
    help_desk.py            agents who come and go, and tickets that use the policy of their organization
    slow_views.py           leads who watch slow views of those organizations
    webhooks.py             a provider that redelivers webhooks
    transfers.py            exports a space, imports it into another and restores it
    operator_client.py      operator requests with known expected responses
    thaws.py                thaws frozen documents
    splits.py               splits shards
    placement.py            events for the placement controller
    late_deployment.py      deploys new code during the run
    rollouts.py             rolls out new code to some documents, then to all, and rolls it back
    hidden_fields.py        hides a field that clients read, also through links and after a failed upgrade
    restamps.py             finishes an upgrade while code of an earlier release is in use
    renames.py              deploys versions that rename fields, and rolls them back
    old_code.py             deploys until a space's timeline no longer lists code that documents need
    access_changes.py       revokes tokens and replaces an issuer's keys
    watch_churn.py          closes watches while their gateway fails over to a new leader
    failed_deliveries.py    raises exceptions while gateways deliver events
    late_duplicates.py      delivers late duplicates of messages between documents
    keyless_calls.py        writes without a key, which gateways number and retry
    late_retries.py         retries calls whose idempotency keys were evicted
    days.py                 membership scenarios in which machines join, leave and die

Restoring a lost cluster:
    restoring.py            restores a new cluster from the archive of a lost one
    safety_copies.py        the copies of its disk that a node saves before a recovery
    bare_admin.py           runs `moot shards recover` against node cores without a gateway
    lone_node.py            a node that runs alone, without faults

Failures that only an operator can repair:
    disasters/              runs with their own workload and checkers

Faults at particular steps:
    aimed/                  runs in which splits, moves, uploads and other mechanisms trigger the faults
    focused/                short runs of a few mechanisms, with branches that destroy a node at rare moments

Large clusters:
    large/                  25 to 50 nodes that lose hosts and zones

Non-interference:
    privacy/                scripted scenarios that run twice with different secrets

Many runs:
    batch.py                runs many seeds
    days_batch.py           runs each scenario of `days.py` with many seeds
    shrink.py               minimizes a failing scenario
    coverage.py             counts the rare events that a run has reached
    raft_coverage.py        counts the rare Raft code paths that a run has taken
    report.py               formats results
"""
