"""Runs all replicas, client streams and peers of one node, turn by turn, without touching a disk, a socket or a clock.

| file | what it does |
|---|---|
| `node_core.py` | the turn: the list of parts, and the order in which they work |
| `alone.py` | the turn of a node without peers |
| `context.py` | what the parts share |
| `containment.py` | whether the node survives an unexpected exception |
| `background_task.py` | the members that each part has |
| `assembly.py` | builds the pump from what is on a node's disk |
| `inbox.py` | checks the frames of peers and hands each item to its part |
| `outbox.py` | turns what a turn collected into one batch, frames and deliveries |
| `schedule.py` | which replicas have something to do |
| `clients/` | client streams, and the way from a gateway to a shard's leader |
| `replicas/` | creates, removes, splits, wakes and replaces the replicas of this node |
| `placement/` | configuration changes, and where replicas should be |
| `snapshot/` | transfers a shard's state and history |
| `files/` | brings large files to all nodes that need them |
| `old_history.py` | finds documents of which old history is to be deleted |
| `archiving/` | ships logs, records and code to an archive |
| `deploy/` | decisions of the system shard, and the code that they name |
| `divergence/` | finds and repairs documents whose replicas differ |
| `liveness.py` | heartbeats per pair of nodes, which replace heartbeats per group |
| `heartbeats.py` | receives heartbeats and checks the identity of peers |
| `clocks.py` | compares the wall clocks of nodes |
| `cluster_time.py` | a time that goes back on no node, for sessions and invitations |
| `node_metadata.py` | what a node stores about itself, its replicas and its peers |
| `frames.py`, `lanes.py` | the encoding of frames, and the three connections between two nodes |
| `config.py` | intervals, timeouts and rates |

A message takes this way through the node that leads its shard. Each step is a call of `NodeCore`.

    submit      `clients/streams.py` finds its shard, and `clients/routes.py` the leader. `cluster.shard.request_tracker`
    keeps it.
    step        The intake has `cluster.shard.proposals.batcher` make an entry, and `cluster.shard.replica` gives that to Raft.
                `outbox.py` hands out the write, and the frames for followers.
    persisted   Raft learns that the entry is durable here. It commits the entry when a majority has it.
    apply       `cluster.shard.apply.applier` runs the handler. `outbox.py` gives the answer to `clients/streams.py`.
"""
