"""A node's implementation of AdminService, the API for operators.

| File | Purpose |
|---|---|
| `service.py` | dispatches each method to its handler; start reading here |
| `context.py` | the handlers' dependencies on the node, and shared lookups |
| `node_loop.py` | the handlers' interface to the node's loop |
| `status.py` | reports cluster health and lists nodes |
| `incomplete.py` | reports the replicas of this node that are not complete copies |
| `shards.py` | reports the hash ranges, leaders and configurations of shards |
| `moves.py` | moves replicas and transfers leadership |
| `splits.py` | splits a shard |
| `placement.py` | explains replica placement, and freezes it |
| `drain.py` | drains, decommissions and removes nodes |
| `maintenance.py` | puts one node at a time into maintenance mode |
| `upgrade.py` | finalizes a rolling upgrade to this release |
| `recovery.py` | recovers shards from permanent quorum loss |
| `safety_copy.py` | saves a copy of the data directory before such a recovery |
| `retired_copies.py` | describes, keeps and gives up retired copies |
| `held_alarms.py` | releases the alarms and asks of a restored cluster |
| `document_time.py` | reports and corrects document time that is ahead of the clocks |
| `spaces.py` | deploys and rolls back the code of spaces |
| `deletion.py` | deletes spaces |
| `balances.py` | reports the usage of spaces, and funds their balances |
| `diagnostics.py` | collects a node's data for a support bundle |
| `replays.py` | reports the replicas of this node that are replaying their log |
| `recent_work.py` | reports a node's recent load and sources of latency |
| `settings.py` | reads and changes the settings of spaces |
| `hosts.py` | changes the host names of spaces |
| `account.py` | the document type that tracks a space's balance |
| `documents.py` | reads the history of a document, and inspects, repairs, thaws, forks or erases it |
| `transfer.py` | exports and imports the documents and files of a space |
| `faults.py` | reports halted shards, diverged documents and failures of document code |
| `runaways.py` | reports parked and frozen documents, and isolates a parked command |
| `chaos.py` | injects faults into the node, if its settings allow that |
| `access.py` | manages the authorities, tokens, roles and invitations of a secure cluster |
| `secrets.py` | rotates the secrets of a secure cluster, and fences a stolen node |
| `leader_calls.py` | forwards a call to the leader of a shard |
| `leader_messages.py` | the requests and responses of those calls |
| `node_calls.py` | forwards a call to a named node |
"""
