"""A node's implementation of AdminService, the API for operators.

service.py          dispatches each method to its handler; start reading here
context.py          the handlers' dependencies on the node, and shared lookups
plans.py            the two phases of a call that can need consent
call_effects.py     the table of what each mutating call can lose or open
node_loop.py        the handlers' interface to the node's loop
status.py           reports cluster health and lists nodes
shards/             the calls that inspect, move, split and recover shards
spaces/             the calls that act on spaces and their documents
drain.py            drains, decommissions and removes nodes
maintenance.py      puts one node at a time into maintenance mode
upgrade.py          finalizes a rolling upgrade to this release
balances.py         reports the usage of spaces, and funds their balances
diagnostics.py      collects a node's data for a support bundle
recent_work.py      reports a node's recent load and sources of latency
settings.py         reads and changes the settings of spaces
account.py          the document type that tracks a space's balance
faults.py           reports halted shards, diverged documents and failures of document code
chaos.py            injects faults into the node, if its settings allow that
access.py           manages the authorities, tokens, roles and invitations of a secure cluster
secrets.py          rotates the secrets of a secure cluster, and fences a stolen node
leader_calls.py     forwards a call to the leader of a shard
leader_messages.py  the requests and responses of those calls
node_calls.py       forwards a call to a named node
"""
