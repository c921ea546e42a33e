"""The node core: a sans-I/O state machine that drives all replicas, client streams and peers of one node, turn by turn.

node_core.py        the turn and its order
subsystems/         groups the components below into the subsystems of `NodeCore`, and orders the background tasks
driver.py           the order of the I/O around each turn, for real and simulated nodes
single_node.py      the turn of a single-node cluster
context.py          state that the components share
containment.py      decides whether the node survives an unexpected exception
background_task.py  the protocol that background tasks implement
assembly.py         builds the node core from the node's stored state
inbox.py            validates incoming frames and dispatches their items
outbox.py           converts a turn's output into one write batch, frames and deliveries
schedule.py         tracks which replicas have pending work
clients/            client streams, and routing from the gateway to shard leaders
replicas/           creates, removes, splits, wakes and replaces local replicas
placement/          configuration changes and automatic placement
snapshot/           transfers a shard's state and history
files/              (optional) replicates large files to the nodes that need them
retention/          keeps caches, logs and history within their limits
archiving/          (optional) ships logs, checkpoints and code to the archive
deploy/             distributes cluster metadata and deployed code
divergence/         detects and repairs documents whose replicas have diverged
peers/              frames, traffic classes and node-level heartbeats
heartbeats.py       receives heartbeats and verifies the identity of peers
paths.py            checks that data reaches each peer, and replaces connections that have failed
bulk_links.py       extends the timeouts of transfers on slow or busy connections
routers.py          the routers that are attached to this node, and what they may send
readiness.py        decides whether load balancers should send clients to the node
reopening.py        keeps users out of a restored cluster until its overdue alarms have run
clocks.py           detects clock skew between nodes
cluster_time.py     a cluster-wide monotonic time for sessions and invitations
node_metadata.py    a node's persistent metadata about itself, its replicas and its peers
config.py           intervals, timeouts and rate limits
housekeeping.py     periodic maintenance: snapshot transfers, divergence checks and cleanup

On the node that leads its shard, a message passes through these methods of `NodeCore`:

    submit      `clients/streams.py` finds the shard, and `clients/routes.py` its leader. `cluster.shard.request_tracker`
                tracks the request.
    step        `cluster.shard.proposals.batcher` builds an entry, and `cluster.shard.replica` proposes it to Raft.
                `outbox.py` emits the write batch and the frames for followers.
    persisted   Raft learns that the entry is durable locally, and commits it once a majority has stored it.
    apply       `cluster.shard.apply.applier` runs the handler. `outbox.py` passes the response to `clients/streams.py`.
"""
