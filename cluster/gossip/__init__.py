"""Membership and failure detection: SWIM (Das et al., DSN 2002) with Lifeguard (Dadgar et al., 2017).

`core.Gossip` is a deterministic state machine that takes events and the current time, and returns effects. It uses no clock or
socket, so one simulation can run thousands of nodes.

    config         the settings, and the values derived from the cluster size
    messages       the messages and the packet format
    effects        the input and output of `Gossip`
    core           `Gossip`: event handling and the order of work in a step
    member         one member's state, reachability and recent history
    members        the member table, and the precedence rules for updates
    indexes        incrementally maintained indexes of the member table
    probe          direct and indirect probes, and accusation of unresponsive members
    suspicion      the suspicion timer
    health         Lifeguard's local health score
    broadcast      the queue of updates to piggyback on packets
    outbox         packet assembly
    sync           anti-entropy between two member tables
    sync_schedule  when to run anti-entropy, and with which node
    stability      batching of membership changes, and flap damping

Failure detection is advisory: gossip never removes a voter, stops a process or bypasses a vote. Only Raft and the system shard
change leadership and membership.
"""
