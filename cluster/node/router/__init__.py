"""A router (`role = "gateway"`): a stateless node that serves clients without being a member of the cluster.

node.py           starts and stops all components; start reading here
core.py           builds a node core without replicas on an in-memory engine
introductions.py  the requests with which a router finds the cluster and attaches to a member
attachments.py    keeps the router attached to every member
admin.py          refers admin calls to the members
security.py       the TLS state and token verification of a router in a secure cluster

The members' side is in `cluster.node.core.routers` and `cluster.node.membership.router_server`.
"""
