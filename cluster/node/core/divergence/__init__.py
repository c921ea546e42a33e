"""Detects documents whose replicas have diverged, chooses the correct state, and repairs the other replicas.

detector.py    the leader's side: compares replicas and chooses the correct state
comparison.py  the leader's state during a comparison
new_epoch.py   decides how to raise the epoch after a replica is outvoted
follower.py    the follower's side: responds to the leader and installs the correct state
reports.py     stores divergence reports and tracks them until they are resolved
"""
