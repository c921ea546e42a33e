"""Decides where the replicas and leaders of all shards should be, and computes the steps that bring them there.

The controller, in the order in which it works:

    view         its input: the state of nodes, and the reports of shards
    rules        its settings
    controller   makes a plan from a view
    plan         its output: orders for shards, with explanations
    draft        the plan while it is made: counts, limits, which nodes may take a replica
    leaders      transfers leaderships away from nodes, and balances them
    clocks       which voters have a wrong clock
    repair       replaces dead, missing or badly placed voters
    splits       decides which shards are split
    balance      balances numbers of replicas

What carries out orders, and what operators ask:

    move         the configuration changes that move or replace a replica
    time_left    how long the moves will take
    drain        which shards block a drain or a decommission
    tolerance    how many more nodes may fail

Continuing without a lost majority, at an operator's decision:

    recovery           the steps, and the planner; begin here
    surveys            its input: surviving replicas, and what the archive has
    recovery_ranges    gives every hash range one source, also in a restore
    recovery_sources   the best source of one shard
    recovery_omissions names the copies that have more than a plan keeps
    recovery_copies    finds the sources that take the place of another copy
    recovery_plan      its output
"""
