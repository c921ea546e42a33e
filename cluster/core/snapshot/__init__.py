"""Transfers a shard's state, and then its history, to a replica that lacks them.

| file | what it does |
|---|---|
| `transfers.py` | the protocol, and all transfers of one node |
| `sender.py` | sends snapshots and history |
| `receiver.py` | receives a snapshot, resumes one that was interrupted, and switches to it |
| `history.py` | asks for the history that a snapshot does not bring |
| `rate_limit.py` | limits bytes per second, and adapts timeouts to answer times |
"""
