"""The builders that wire a node together. None of them opens a port: `Node` starts and stops what they return.

storage.py   the open data directory, and the files that record how the previous process ended
core.py      the node core with its replicas
network.py   the peer transport, the loop that drives the core, gossip and membership
services.py  the helpers that work after each turn: code analysis, archiving and tracing
gateway.py   the servers for clients, operators and metrics
shutdown.py  the steps that release everything again, after a failed start too
"""
