"""Runs a cluster as processes on this machine, for `moot up`, the harnesses in chaos/ and tests.

local_cluster.py    the processes and files of a local cluster
network.py          its regions and cuts, and the ports of the servers behind its relay
launcher.py         forks those processes from one that has already imported their modules
ports.py            finds free ports, and the process that holds a port
connections.py      the addresses and credentials for connecting to local nodes
cluster_secrets.py  signs tokens for a cluster created by `moot up`
node_secrets.py     signs tokens with the secrets of a local node
routers.py          waits until a local router serves
examples.py         locates and deploys the example document types
"""
