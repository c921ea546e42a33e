"""Finds documents whose replicas differ, decides which state is right, and repairs the others.

| file | what it does |
|---|---|
| `detector.py` | the leader's side: compares replicas, and decides |
| `comparison.py` | what a leader knows while it compares |
| `new_epoch.py` | how a document leaves the epoch in which a replica was outvoted |
| `follower.py` | the follower's side: answers questions, and takes over the right state |
| `reports.py` | the reports on such documents, kept until they are settled |
"""
