"""Measures how many former bugs the simulator and the generated tests detect. It needs a git checkout; see chaos/README.md.

faults.tsv     the bugs that code review found
undos/         for each sampled bug, a patch that brings it back
catalog.py     reads and samples the bugs
undo.py        reads the patches
schedule.py    divides the time among the simulator's suites and the generated tests
checkout.py    temporary copies of the source, and the processes that run in them
worker.py      such a process: runs seeds or tests until one fails
simulation.py  how it runs seeds
generated.py   how it runs tests
journal.py     how it reports its progress
trial.py       searches for one bug, or verifies its patch
results.py     saves and summarizes the results
__main__.py    the command
"""
