"""The fingerprints by which a leader compares deployments.

hashing.py   computes the fingerprints of a bundle
pruning.py   removes the Python functions that no export can reach
access.py    finds the access rules that deployed code has changed
examples.py  recognizes the examples of `moot up`
"""
