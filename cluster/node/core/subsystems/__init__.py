"""The subsystems of `NodeCore`. Each builds a group of related components, and owns the logic that spans them.

They are listed in the order in which they are built. Each depends only on earlier ones.

clients.py      client streams and the routing of their operations
replica_set.py  the lifecycle, placement, custody and recovery of the local replicas
code.py         fetches deployed code and tracks its compilation
network.py      frames and connection events from peers and routers
disk.py         reacts to a full or stalled disk
rounds.py       sends heartbeat rounds, and runs the periodic work that is tied to them
tasks.py        the background tasks, their order and their earliest deadline
"""
