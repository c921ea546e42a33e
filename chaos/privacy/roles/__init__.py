"""Role tests on `simulate()`: a document that uses another document's policy follows it, and fails closed without a verdict.

guards.py    the document classes, one or more for each entry point that has verdicts
rejected.py  the classes that deployment must reject, one or more for each entry point that has none
world.py     one simulated node with an organization and a document that uses its policy
probes.py    the ways in which a principal tries to use that document
cells.py     the combinations of these, and the checks of each

The README of `chaos/privacy/` explains how to run them.
"""
