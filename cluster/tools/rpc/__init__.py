"""The client through which the tools call the nodes of a cluster.

calls.py       makes one RPC to one node
consent.py     makes a call that consents to its plan
gateways.py    discovers a route to every node from seed addresses
leader.py      a client for calls that only a shard's leader can serve
rows.py        converts admin responses to JSON
progress.py    sums and describes the progress of background work
next_steps.py  the suggested next step for each error
"""
