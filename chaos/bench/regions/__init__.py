"""Measures real nodes that are spread over regions: `moot bench regions`. ../README.md describes the method.

run.py       runs the selected parts, each on new clusters
clusters.py  Moot and etcd behind relays, and their clients
latency.py   writes and linearizable reads at a fixed rate
move.py      the rate of a replica's move, compared with a plain TCP stream
leaders.py   the time until leaders have followed their clients
files.py     uploads and downloads
failover.py  write unavailability after a leader is killed
"""
