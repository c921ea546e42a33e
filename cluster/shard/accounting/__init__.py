"""Attributes a node's work to the spaces, documents, clients and traces that caused it.

recent_work.py  which documents and clients have recently used this node's time
fair_shares.py  decaying CPU usage per space and principal
traces.py       the traces that pass through a node
"""
