"""Moves replicas and leaders between nodes, at the request of an operator or of the placement controller.

confchange.py    configuration changes, moves and leadership transfers on a shard's leader
index_builds.py  keeps leadership away from replicas that are building an index
agent.py         the background task for automatic placement, which owns the components below
reports.py       reports led shards and unreachable nodes to the controller
controller.py    runs the placement controller while this node leads the system shard
orders.py        executes the controller's orders
map_sync.py      updates the shard map after a shard's configuration has changed
load.py          measures the size and load of the shards that this node leads
callers.py       samples the gateways from which their calls come
distances.py     decides which peers are far from this node, and how far
"""
