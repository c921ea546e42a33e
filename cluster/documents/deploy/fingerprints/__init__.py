"""The fingerprints by which a leader compares deployments.

hashing.py   computes the fingerprints of a bundle
pruning.py   removes the Python functions that no export can reach
examples.py  recognizes the examples of `moot up`
"""
