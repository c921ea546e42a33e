"""Measures how the work of one node grows with the size of the cluster.

virtual.py  a fault-free cluster of real node cores and gossip in virtual time, which counts its traffic
counts.py   the measurements on that cluster, which do not depend on the machine
live.py     the connections, traffic, CPU time and memory of idle processes
"""
