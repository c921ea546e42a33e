"""Pure planning logic that decides where the replicas and leaders of all shards belong, and the steps to get them there.

The placement controller, in the order in which it works:

    view         its input: the state of the nodes and the reports of shard leaders
    rules        its settings
    controller   computes a plan from a view
    plan         its output: orders for shards, with explanations
    draft        a plan under construction: counts, limits and eligible nodes
    leaders      moves leadership off unsuitable nodes, and rebalances leaders
    clocks       identifies voters whose clocks are too skewed to lead
    repair       replaces dead, missing or badly placed voters
    splits       decides which shards to split
    balance      rebalances replica counts
    regrouping   rebalances a large cluster by moving shards between copysets
    copysets     computes a balanced layout with few distinct sets of voters

Executing orders and answering operators' questions:

    move         the configuration changes that move or replace a replica
    time_left    estimates how long pending moves will take
    drain        finds the shards that block a drain or decommission
    tolerance    computes how many more node failures the cluster tolerates

Operator-initiated recovery from quorum loss:

    recovery           the procedure and the planner; start here
    surveys            its input: surviving replicas and archived histories
    recovery_ranges    assigns one source to every hash range, for restores as well
    recovery_sources   chooses the best source for one shard
    recovery_omissions warns about copies that have more than the plan keeps
    recovery_copies    finds the sources that displace another copy
    recovery_timelines rejects a shard whose quorum is in an abandoned timeline
    recovery_plan      its output
"""
