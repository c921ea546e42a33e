"""Transfers a snapshot of a shard, and then its history, to a replica that needs them.

transfers.py        the protocol, and the entry point for all transfers of a node
sender.py           sends snapshots and history
receiver.py         receives, resumes and installs snapshots
history.py          fetches the history that a snapshot does not include
retired_history.py  transfers the history that only a retired copy has
rate_limit.py       a token bucket and an adaptive retransmission timeout
"""
