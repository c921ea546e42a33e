"""Replication of large files, which are stored outside the documents that reference them (decision 0025).

The modules follow the life cycle of a file:

task.py        the background task that runs the other modules
quorum.py      replicates an upload to a quorum of voters before a command references it
verifier.py    reads through a file that a voter already has, before it counts toward that quorum
fetcher.py     downloads missing files from peers, chunk by chunk
catch_up.py    delays a replica move until the target node has the shard's files
reconciler.py  deletes unreferenced files, and finds referenced ones that are missing
"""
