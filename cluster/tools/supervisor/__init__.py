"""Runs several nodes on one machine from one configuration: `moot node start --processes`.

The first process creates or joins the cluster as configured, and the others join through it. All are ordinary nodes, so the
cluster knows nothing of the supervisor. `initial_nodes` lists one node per machine, which keeps the replicas of the first shard
map apart. From then on, the common `host` label does.

cores.py       counts the cores that this process may use
layout.py      decides which processes run, and derives their names, ports and other settings
restarts.py    decides whether and when a process is restarted
directory.py   the directory that holds the data directories of all processes
supervisor.py  starts, restarts and stops the processes
"""
