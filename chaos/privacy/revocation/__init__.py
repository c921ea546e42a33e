"""Revocation tests on `simulate()`: a document that takes access from a link must follow the link's source, not its own copy.

guards.py         the document classes, one for each place where a link can decide access
world.py          one simulated node with the source and the documents that link to it
probes.py         the ways in which a principal tries to use a document
circumstances.py  what keeps a document from receiving or storing the revocation
cells.py          the combinations of these, and the checks of each

The README of `chaos/privacy/` explains how to run them.
"""
