"""Creates, removes, splits, wakes and replaces the replicas of one node.

| file | what it does |
|---|---|
| `lifecycle.py` | creates a replica when it is invited, and erases it when it was removed |
| `held.py` | records, stops and erases the replicas of this node |
| `splits.py` | carries out the planned splits of this node's shards |
| `housekeeping.py` | sends replicas what they lack, compares their documents, and has them tidy up |
| `peer_failures.py` | what follows when a peer's messages, process or heartbeats are gone |
| `lagging.py` | finds replicas that lack entries and do not get them from their leader |
| `halts.py` | finds the remedy for a replica that has halted at a command, and isolates the command |
| `aborts.py` | decides whether a command that a node has interrupted is aborted or run again |
| `failures.py` | stops a replica that raises an unexpected exception, and reports every halt |
| `log_retention.py` | has logs cut that rest |
| `unquiesce.py` | wakes quiescent groups, some at a time |
| `lost_logs.py` | takes down replicas that lost their logs, and has them replaced |
| `survivors.py` | describes this node's replicas to a recovery, and refuses a plan that would erase more than it says |
| `quorum_recovery.py` | makes one replica the only voter of a shard that lost its majority for good |
| `archived_replicas.py` | before that, gives the replica what only the archive has |
| `reserves.py` | keeps the replicas that a recovery has removed, while the shard has only one copy |
| `aside.py` | moves such a reserve out of the way of a new replica, and back |
| `unsurveyed.py` | stops a node that a recovery did not know of, before its replicas are erased |
"""
