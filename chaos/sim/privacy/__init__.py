"""Non-interference tests: each scenario runs in two worlds with different secrets, and a viewer must receive the same bytes.

actions.py     the script of each action
model.py       determines which values of a script are hidden from the viewer
draw.py        generates the scenario of a seed
spaces.py      the code that a run deploys
world.py       one of the two worlds
visitors.py    clients that follow a script and record what they receive
run.py         the phases of one world
paths.py       counts the pairs of action and circumstance that a run has covered

The checker is `chaos.checkers.noninterference`, and the documents are in `chaos.documents.rooms`.
"""
