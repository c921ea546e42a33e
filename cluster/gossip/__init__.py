"""Membership and failure detection: SWIM (Das et al., DSN 2002) with Lifeguard (Dadgar et al., 2017).

This package tells a node which of its peers appear to be down.

`core.Gossip` is a deterministic state machine that takes events and the current time, and returns effects. It uses no clock or
socket, so one simulation can run thousands of nodes.

config.py         the settings, and the values derived from the cluster size
messages.py       the messages and the packet format
effects.py        the input and output of `Gossip`
core.py           `Gossip`: event handling and the order of work in a step
member.py         one member's state, reachability and recent history
members.py        the member table, and the precedence rules for updates
indexes.py        incrementally maintained indexes of the member table
probe.py          direct and indirect probes, and accusation of unresponsive members
suspicion.py      the suspicion timer
health.py         Lifeguard's local health score
broadcast.py      the queue of updates to piggyback on packets
outbox.py         packet assembly
sync.py           anti-entropy between two member tables
sync_schedule.py  when to run anti-entropy, and with which node
stability.py      batching of membership changes, and flap damping

Failure detection is advisory: gossip never removes a voter, stops a process or bypasses a vote. Only Raft and the system shard
change leadership and membership.
"""
