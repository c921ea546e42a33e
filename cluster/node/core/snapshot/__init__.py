"""Transfers a snapshot of a shard, and then its history, to a replica that needs them.

transfers.py        the protocol, and the entry point for all transfers of a node
sender.py           sends snapshots and history
pipeline.py         the chunks that a sender has sent ahead of the requests
receiver.py         receives, resumes and installs snapshots
merging.py          keeps the receiver's checkpoints that are newer than a snapshot's
history.py          fetches the history that a snapshot does not include
retired_history.py  transfers the history that only a retired copy has
retired_replay.py   applies the remaining committed entries of a retired copy
missing.py          what a replica is missing: state, large files or history
rate_limit.py       a token bucket
timeouts.py         an adaptive retransmission timeout
"""
