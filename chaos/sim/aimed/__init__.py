"""Runs whose faults are triggered by the steps of splits, moves, uploads and other mechanisms: `moot chaos sim --aimed`.

steps.py        derives the observable steps from the protocol's types
mechanisms.py   adds each mechanism's workload to a scenario
draw.py         generates the scenario of a seed
world.py        reports the steps of nodes and of the archive
triggers.py     counts steps, and fires triggers
actions.py      injects a fault, or starts another mechanism, at a step
lost_nodes.py   replaces the replicas of lost nodes, so that retired copies can be deleted
"""
