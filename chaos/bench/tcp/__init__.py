"""Measures Moot and etcd over real TCP with a delay: `python -m chaos.bench.tcp`. ../README.md describes the method.

__main__.py  creates the network namespace, and runs the selected parts in it
path.py      the process that delays packets and limits their rate
parts.py     steady writes, large writes on idle connections, and small writes beside a burst
"""
