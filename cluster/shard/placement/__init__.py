"""Pure planning logic that decides where the replicas and leaders of all shards belong, and the steps to get them there.

The placement controller, in the order in which it works:

view.py                its input: the state of the nodes and the reports of shard leaders
rules.py               its settings
controller.py          computes a plan from a view
plan.py                its output: orders for shards, with explanations
draft.py               a plan under construction: counts, limits and eligible nodes
domains.py             regions, zones and hosts, and the score of a placement across them
leaders.py             moves leadership off unsuitable nodes, and rebalances leaders
following.py           moves leadership toward a shard's callers
latency.py             estimates the callers' latency with each voter as the leader
clocks.py              identifies voters whose clocks are too skewed to lead
repair.py              replaces dead, missing or badly placed voters
splits.py              decides which shards to split
balance.py             rebalances replica counts
copyset_rebalancer.py  rebalances a large cluster by moving shards between copysets
copysets.py            computes a balanced layout with few distinct sets of voters

Executing orders and answering operators' questions:

move.py                the configuration changes that move or replace a replica
move_times.py          estimates how long pending moves will take
drain.py               finds the shards that block a drain or decommission
tolerance.py           computes how many more node failures the cluster tolerates
"""
