"""Brings the decisions of the system shard, and the code that they name, to this node.

| file | what it does |
|---|---|
| `metadata.py` | keeps this node's copy of the decisions up to date |
| `bundles.py` | fetches missing code from peers |
| `analyses.py` | leaves most of the work of compiling to the pump's owner |
| `compilations.py` | tells peers which code this node has compiled, which upgrades wait for |
"""
