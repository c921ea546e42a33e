"""The shard map and the node registry: which shard owns a document, and which nodes host each shard.

The system document holds the authoritative copy of both. Every other copy is a cache, which a typed error corrects when it is
stale.

hashing.py         the key hash, which places a document in the 32-bit hash space
map.py             the shard map: each shard's hash range and the nodes of its replicas
initial_voters.py  the voters of the initial map
split.py           shard splits: choosing the split point, planning the split and updating the map
nodes.py           the node registry and the placement settings
recoveries.py      the audit log of recoveries from quorum loss
"""
