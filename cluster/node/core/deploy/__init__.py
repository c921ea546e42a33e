"""Distributes the cluster metadata, and the deployed code that it references, to this node.

metadata.py        keeps this node's copy of the cluster metadata up to date
bundles.py         fetches missing bundles from peers
analyses.py        moves source analysis, the bulk of compilation, out of the node core
compilations.py    tracks which nodes have compiled which code, a precondition for upgrades
forgotten_code.py  confirms that unlisted code is older than this node's metadata
"""
