"""AdminService of a node: what operators ask and order.

| file | what it does |
|---|---|
| `service.py` | finds the function that answers a method; begin here |
| `context.py` | what these functions use of their node, and look-ups that several of them share |
| `node_loop.py` | what they use of its loop |
| `status.py` | health of the cluster, the list of nodes |
| `shards.py` | intervals, leaders and configurations of shards |
| `moves.py` | moves a replica, transfers leadership |
| `splits.py` | splits a shard |
| `placement.py` | explains what places replicas, freezes shards |
| `drain.py` | drains, decommissions and removes nodes |
| `maintenance.py` | maintenance of one node at a time |
| `upgrade.py` | ends an upgrade to this release |
| `recovery.py` | recovers shards that lost their majority for good |
| `held_alarms.py` | releases the alarms and asks of a restored cluster |
| `document_time.py` | how far documents are ahead of the clocks, and for how long |
| `spaces.py` | deploys code to spaces, rolls it back |
| `balances.py` | what spaces use, and what is paid for them |
| `diagnostics.py` | what a node gives for a bug report |
| `recent_work.py` | whose work took the node's time lately, and what else hindered its clients |
| `settings.py` | what owners set for their spaces |
| `account.py` | the document type that keeps it |
| `documents.py` | history, inspection, repair, thaw, fork and erasure of one document |
| `faults.py` | halted shards, diverged documents, failures of authors' code |
| `runaways.py` | documents that stay parked or are frozen; isolates a parked command |
| `chaos.py` | lets the node fail on purpose, where that is allowed |
| `access.py` | authorities, tokens, roles and invitations of a secure cluster |
| `secrets.py` | replaces the secrets of a secure cluster, shuts out a stolen node |
| `leader_calls.py` | passes a call on to the leader of a shard |
| `leader_messages.py` | requests and responses of these calls |
| `node_calls.py` | passes a call on to the node that it names |
"""
