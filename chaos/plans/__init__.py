"""What a simulated run does, as data. The simulator generates and executes plans, and the checkers read them.

operations.py  the operations of clients, and the spaces of generated workloads
faults.py      all kinds of faults
aimed.py       the triggers of a run with aimed faults
focus.py       the subjects of a focused run
disasters.py   the disasters of a run
journal.py     the commands that clients send during a disaster run
large.py       the machines of a large cluster
privacy.py     the episodes of a non-interference run
topology.py    the regions of a cluster and the links between them
"""
