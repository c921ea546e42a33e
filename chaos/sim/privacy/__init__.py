"""Non-interference in a cluster: each scenario runs twice with other secrets, and a viewer must receive the same bytes.

plan.py        the episodes of a run, as data
actions.py     the script of each action
model.py       which values of a script the viewer may never see
draw.py        draws the scenario of a seed
spaces.py      the code that a run deploys
world.py       one of the two worlds
visitors.py    clients that follow a script, and record what they receive
run.py         the phases of one world
paths.py       marks the pairs of action and circumstance that the product has served

The checker is `chaos.checkers.noninterference`, and the documents are in `chaos.sim.documents.rooms`.
"""
