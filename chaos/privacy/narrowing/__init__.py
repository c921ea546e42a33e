"""Tests that a failure only narrows access: no viewer ever gets more than the deployed policies grant when nothing fails.

formulas.py  generated policies, each with its source and its model
design.py    the policies of one generated class, and the secrets that they let a person see
source.py    the Python source of a design
world.py     a secure node with documents of that class
paths.py     the ways in which a secret can reach a client
failures.py  what goes wrong
trial.py     one seed, and its checks
"""
