"""The fingerprints by which a leader compares deployments.

hashing.py   computes the fingerprints of a bundle
pruning.py   removes the Python functions that no export can reach
policies.py  computes the fingerprints of the policies of an aggregate
examples.py  recognizes the examples of `moot up`
"""
